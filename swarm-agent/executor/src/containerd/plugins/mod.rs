//! What managed plugins need of this crate. The agent keeps their state.
//!
//! | file | subject |
//! |---|---|
//! | `process` | a plugin's process, under containerd |
//! | `transfer` | pull and push |
//! | `package` | the files of one version of a plugin |

mod package;
mod process;
mod transfer;

pub use package::PluginPackage;
pub use process::{PluginMount, PluginProcess, PluginRunner};
pub use transfer::RemotePlugin;
