//! Finds Docker's plugins and calls them. A *managed* plugin is one that the agent has installed
//! and runs. A *socket* plugin runs by itself, and is found by a file with its name.
//!
//! Every call has a connection and a timeout of its own, and no lock is held meanwhile. So a plugin
//! that hangs, dies or sends an invalid reply fails only the operations that use it.

mod discovery;
mod endpoint;
mod error;
mod follow;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod kind;
mod location;
mod managed;
mod plugin;
mod registry;
mod reply;
mod spec;

pub use self::{
    discovery::Directories,
    error::Error,
    kind::Kind,
    location::{LOG_DIRECTORY, Location, log_directory_in},
    managed::{Managed, PathMap, Propagated},
    plugin::Plugin,
    registry::{ACTIVATION_TIMEOUT, Plugins},
};
