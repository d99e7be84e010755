//! How another process than the agent finds a plugin.

use std::path::{self, Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::{Directories, Error, Kind, Managed, Plugin, Plugins, plugin::Origin};

/// Where a log plugin finds its FIFOs.
pub const LOG_DIRECTORY: &str = "/run/docker/logging";

/// It stays valid when the plugin restarts or is upgraded.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Location {
    Managed(Box<Managed>),
    Socket(String, Directories),
}

impl Plugin {
    pub fn location(&self) -> Location {
        match &self.origin {
            Origin::Managed(managed) => Location::Managed(managed.clone()),
            Origin::Socket(plugins) => {
                // The other process has another working directory.
                let absolute = |it: &PathBuf| path::absolute(it).unwrap_or_else(|_| it.clone());
                let Directories { sockets, specs } = plugins.directories();
                let directories = Directories {
                    sockets: sockets.as_ref().map(absolute),
                    specs: specs.iter().map(absolute).collect(),
                };
                Location::Socket(self.name.clone(), directories)
            }
        }
    }
}

impl Location {
    pub fn name(&self) -> &str {
        match self {
            Self::Managed(managed) => &managed.name,
            Self::Socket(name, _) => name,
        }
    }

    /// As [`Plugins::get`]. A managed plugin that was stopped is not found.
    pub async fn get(&self, kind: Kind) -> Result<Plugin, Error> {
        let plugins = match self {
            Self::Managed(managed) => {
                let plugins = Plugins::default();
                if self.log_directory().1.is_dir() {
                    plugins.register(Managed::clone(managed));
                }
                plugins
            }
            Self::Socket(_, directories) => Plugins::new(directories.clone()),
        };
        plugins.get(self.name(), kind).await
    }

    /// The directory for a log plugin's FIFOs, as the plugin sees it and as the host does. For a
    /// socket plugin it is beside the directory for sockets.
    pub fn log_directory(&self) -> (PathBuf, PathBuf) {
        match self {
            Self::Managed(managed) => {
                let sockets = managed.socket.parent().unwrap_or(&managed.socket);
                (LOG_DIRECTORY.into(), log_directory_in(sockets))
            }
            Self::Socket(_, directories) => {
                let beside = |sockets: &PathBuf| sockets.with_file_name("logging");
                let path = directories.sockets.as_ref().map(beside);
                let path = path.unwrap_or_else(|| LOG_DIRECTORY.into());
                (path.clone(), path)
            }
        }
    }
}

/// The host's side of a managed plugin's [`LOG_DIRECTORY`]. It is in the directory of the plugin's
/// socket, which an upgrade does not move, and which exists only while the plugin runs.
pub fn log_directory_in(sockets: &Path) -> PathBuf {
    sockets.join(".logging")
}
