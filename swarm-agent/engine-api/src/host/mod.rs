//! This node as the routes see it: one trait for each subject. The agent implements them in
//! `swarm-agent/src/engine`, in files of the same names.

mod bans;
mod builder;
mod command_line;
mod containers;
mod error;
mod images;
mod lifecycle;
mod networks;
mod plugins;
mod swarm;
mod system;
mod volumes;

use axum::body::Bytes;
pub use bans::Bans;
pub use builder::{Builder, BuiltImage};
pub use command_line::CommandLine;
pub use containers::{AttachSession, Containers, ExecSession};
pub use error::HostError;
use futures::stream::BoxStream;
pub use images::{Images, ImportSource, PullEvent, PushEvent};
pub use lifecycle::{Lifecycle, RemoveOptions, StopOptions, WaitCondition};
pub use networks::Networks;
pub use plugins::{PluginChange, PluginTarget, Plugins};
pub use swarm::{HostInit, HostJoin, HostRestore, Swarm};
pub use system::System;
pub use volumes::Volumes;

/// A tar archive or a backup. An error breaks it off.
pub type FileStream = BoxStream<'static, std::io::Result<Bytes>>;

/// A type that implements every subject. Only [`crate::Api::new`] needs all of them.
pub trait Host:
    Swarm + Containers + Lifecycle + Images + Volumes + Networks + Bans + System
{
}

impl<T: Swarm + Containers + Lifecycle + Images + Volumes + Networks + Bans + System> Host for T {}
