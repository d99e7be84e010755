//! What calls need to know about a managed plugin.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::Kind;

/// An installed plugin.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Managed {
    /// The name with its tag.
    pub name: String,
    pub id: String,
    pub kinds: Vec<Kind>,
    /// Only an enabled plugin is called, and reported to the managers.
    pub enabled: bool,
    /// The socket's path on the host.
    pub socket: PathBuf,
    pub paths: PathMap,
    /// The operator's limit for every call, which can only shorten the call's own.
    pub timeout: Option<Duration>,
}

/// Where the files of a managed plugin are on the host.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PathMap {
    /// The plugin's root directory.
    pub rootfs: PathBuf,
    pub propagated: Option<Propagated>,
}

/// The directory below which the host sees the plugin's mounts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Propagated {
    /// `propagatedMount` of the plugin's configuration.
    pub inside: PathBuf,
    /// The same directory on the host.
    pub host: PathBuf,
}

impl PathMap {
    /// The host's path for an absolute one of the plugin.
    pub(crate) fn on_host(&self, path: &Path) -> PathBuf {
        let propagated = self.propagated.as_ref().and_then(|mount| {
            let below = path.strip_prefix(Path::new("/").join(&mount.inside)).ok()?;
            Some((&mount.host, below))
        });
        let in_root = || (&self.rootfs, path.strip_prefix("/").unwrap_or(path));
        let (base, below) = propagated.unwrap_or_else(in_root);
        base.components().chain(below.components()).collect()
    }
}
