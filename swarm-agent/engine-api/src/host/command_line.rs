//! The command line, which reads and deploys uploaded stack files.

use std::{io, path::Path, process::Command};

/// What the routes need to run this node's `swarm-manager`.
pub trait CommandLine: Send + Sync + 'static {
    /// The binary without arguments, to be run without privileges.
    fn command(&self) -> io::Result<Command>;

    /// A directory that the command can enter, for its socket.
    fn socket_directory(&self) -> &Path;
}
