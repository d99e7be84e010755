//! The names of the standalone containers on local networks. The agent keeps them in a file,
//! because reports are made without it.

use std::{fs, io, net::IpAddr, path::PathBuf};

use serde::{Deserialize, Serialize};
use swarm_disk::Survives;

use crate::config::Options;

/// A container on one network.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ContainerName {
    pub(crate) vni: u32,
    pub(crate) address: IpAddr,
    pub(crate) name: String,
}

pub(super) fn file(options: &Options) -> PathBuf {
    options.run_dir.join("container-names.json")
}

/// Replaces the names.
pub(crate) fn save(options: &Options, names: &[ContainerName]) -> io::Result<()> {
    if names.is_empty() {
        return swarm_disk::remove(&file(options));
    }
    let text = serde_json::to_vec(names)?;
    swarm_disk::replace(&file(options), &text, 0o600, Survives::Crash)
}

/// None if they cannot be read.
pub(super) fn read(options: &Options) -> Vec<ContainerName> {
    serde_json::from_slice(&fs::read(file(options)).unwrap_or_default()).unwrap_or_default()
}
