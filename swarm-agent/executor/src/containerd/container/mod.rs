//! Containers in containerd.
//!
//! | module | subject |
//! |---|---|
//! | `create`, `rootfs` | from a spec to a container |
//! | `prepare_start`, `start`, `lifecycle`, `pause` | start; wait, kill, stop, delete; pause |
//! | `oom_scores` | memory reservations on hosts without negative OOM scores |
//! | `interrupts` | how a stop ends a start that waits for a plugin |
//! | `forgotten` | containers that run on after containerd has lost its records |
//! | `unfinished` | operations in which a call has got no reply |
//! | `stdio`, `attach` | stdin, output and terminal of the container's process |
//! | `standalone` | the settings that only standalone containers have |
//! | `store`, `record`, `list`, `cache` | what is stored about a container, its lock, and its state |
//! | `exec` | exec processes and health checks |
//! | `volumes` | volumes during a run, those of plugins, and those that outlive their task |
//! | `filesystem` | disk usage; `docker cp`, `diff` and `commit` |

pub(crate) mod attach;
mod cache;
pub(crate) mod create;
pub(crate) mod exec;
pub(crate) mod filesystem;
mod forgotten;
pub(crate) mod interrupts;
pub(crate) mod lifecycle;
pub(crate) mod list;
pub(crate) mod oom_scores;
pub(crate) mod pause;
mod prepare_start;
pub(crate) mod record;
pub(crate) mod rootfs;
mod standalone;
pub(crate) mod start;
pub(crate) mod stdio;
pub(crate) mod store;
pub(crate) mod unfinished;
pub(crate) mod volumes;
