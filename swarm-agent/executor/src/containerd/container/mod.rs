//! Containers in containerd.
//!
//! | module | subject |
//! |---|---|
//! | `create`, `rootfs`, `snapshot_mount` | from a spec to a container |
//! | `prepare_start`, `lifecycle` | start, wait, kill, stop, delete |
//! | `record`, `list` | what is stored about a container, and its state |
//! | `exec`, `health` | exec processes and health checks |
//! | `storage`, `diff` | files, volume mounts and disk usage; `docker diff` |

pub(crate) mod create;
pub(crate) mod diff;
pub(crate) mod exec;
pub(crate) mod health;
pub(crate) mod lifecycle;
pub(crate) mod list;
pub(crate) mod prepare_start;
pub(crate) mod record;
pub(crate) mod rootfs;
pub(crate) mod snapshot_mount;
pub(crate) mod storage;
