//! The faults of this host that its session reports. Each source writes its own fields.

use std::{os::unix::fs::MetadataExt as _, path::PathBuf};

use swarm_agent_core::findings::full_disk;
use swarm_model::types::{FullDisk, HostFindings};
use tokio::sync::watch;

use super::disk;

/// A handle to the findings. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Findings(watch::Sender<HostFindings>);

impl Findings {
    /// Wakes the session only if something has changed.
    pub(crate) fn update(&self, change: impl FnOnce(&mut HostFindings)) {
        self.0.send_if_modified(|found| {
            let before = found.clone();
            change(found);
            *found != before
        });
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<HostFindings> {
        self.0.subscribe()
    }
}

/// The file systems of these directories that are nearly full, each once. Blocks.
pub(crate) fn full_disks(directories: &[PathBuf]) -> Vec<FullDisk> {
    let mut devices = Vec::new();
    let of_directory = |path: &PathBuf| {
        let device = path.metadata().ok()?.dev();
        let space = disk::space(path)
            .ok()
            .filter(|_| !devices.contains(&device))?;
        devices.push(device);
        full_disk(&path.to_string_lossy(), space.used, space.total)
    };
    directories.iter().filter_map(of_directory).collect()
}
