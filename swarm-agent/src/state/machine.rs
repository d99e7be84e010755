//! The files that tell the machine of a node from one that was booted from a copy of its disk.

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use swarm_disk::Survives;
use swarm_executor_base::sys::random::random;
use tracing::warn;

use super::{StateDir, StateError, write_atomic, write_json};

/// The [`Machine`] that has last had a session.
pub(super) const MACHINE_FILE: &str = "machine.json";
/// Keeps a machine out of the swarm until an operator deletes it. Its text says why.
pub(super) const DUPLICATE_FILE: &str = "duplicate";

/// One boot of a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Machine {
    /// Kept in the run directory, because hosts that are containers share the kernel's. Empty if it
    /// cannot be kept.
    pub(crate) boot_id: String,
    /// The host's own address on the underlay, also behind a NAT.
    address: IpAddr,
}

impl Machine {
    pub(crate) fn this(run_dir: &Path, address: IpAddr) -> Self {
        let path = run_dir.join("boot-id");
        let create = || -> anyhow::Result<String> {
            let id = format!("{:032x}", u128::from_ne_bytes(random()?));
            swarm_disk::replace(&path, id.as_bytes(), 0o600, Survives::Crash)?;
            Ok(id)
        };
        let boot_id = fs::read_to_string(&path).or_else(|_| create()).unwrap_or_else(|error| {
            warn!(%error, "cannot store the boot's identifier; the managers know this machine by its address alone");
            String::new()
        });
        Self { boot_id, address }
    }
}

impl StateDir {
    /// Whether these files may have been copied from another machine: both the boot and the address
    /// have changed since the last session.
    pub(crate) fn may_be_copy(&self, this: &Machine) -> bool {
        self.machine()
            .is_some_and(|last| last.boot_id != this.boot_id && last.address != this.address)
    }

    fn machine(&self) -> Option<Machine> {
        self.rebuildable(MACHINE_FILE, "the next session replaces it")
            .ok()?
    }

    /// Notes that the managers have given this machine the node's session.
    pub(crate) fn save_machine(&self, this: &Machine) -> Result<(), StateError> {
        let _alone = self.writing.lock();
        if self.node()?.is_none() || self.machine().as_ref() == Some(this) {
            return Ok(());
        }
        write_json(&self.root.join(MACHINE_FILE), this)
    }

    pub(crate) fn duplicate_file(&self) -> PathBuf {
        self.root.join(DUPLICATE_FILE)
    }

    /// The reason for which this machine is marked as a duplicate, if it is.
    pub(crate) fn duplicate(&self) -> Option<String> {
        fs::read_to_string(self.duplicate_file()).ok()
    }

    pub(crate) fn mark_duplicate(&self, reason: &str) -> Result<(), StateError> {
        write_atomic(&self.duplicate_file(), reason.as_bytes(), 0o600)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_boot_at_a_new_address_may_be_a_copy() {
        let [disk, first, second] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let state = StateDir::open(disk.path()).unwrap();
        state.save_node(&crate::testing::node_state()).unwrap();
        let hosts = [(&first, 1), (&first, 2), (&second, 1), (&second, 2)];
        let hosts = hosts.map(|(run, last)| Machine::this(run.path(), [192, 0, 2, last].into()));
        let copies = || hosts.each_ref().map(|it| state.may_be_copy(it));
        assert_eq!(copies(), [false; 4], "the files of an earlier release");
        state.save_machine(&hosts[0]).unwrap();
        assert_eq!(copies(), [false, false, false, true]);
        state.mark_duplicate("why").unwrap();
        state.forget().unwrap();
        assert_eq!((copies(), state.duplicate()), ([false; 4], None));
    }
}
