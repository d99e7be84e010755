//! A task that names other options than its volume has. Docker ignores them. Here they replace the
//! old ones, unless that could take data from the task.

use std::collections::BTreeMap;
use std::fs::File;

use swarm_executor_base::Error;
use swarm_executor_base::sys::mount_table::is_mount_point;

use super::record::Record;
use super::{Volume, check_options, mount, populate};

type Options = BTreeMap<String, String>;

/// Why a volume keeps its options. No text has their values, which may be passwords.
#[derive(Debug, thiserror::Error)]
pub enum Kept {
    #[error("another container uses it")]
    InUse,
    #[error("the new options would hide its data")]
    HasData,
    #[error("the new device is empty")]
    EmptyDevice,
    #[error("only the size of a mounted tmpfs can change")]
    InMemory,
    #[error(transparent)]
    Failed(#[from] Error),
}

impl Volume {
    /// Whether a task wants other options. One that names none takes the volume as it is.
    pub fn differs_from(&self, wanted: &Options) -> bool {
        // `VolumeStore::ensure` restores a lost record.
        !wanted.is_empty() && *wanted != self.options && Record::read(self.directory()).is_some()
    }

    /// Changes the options of a volume that no container uses. It may be unmounted afterwards.
    pub fn change_options(&self, wanted: &Options) -> Result<(), Kept> {
        check_options(&self.name, wanted)?;
        let data = &self.mountpoint;
        let in_memory = self
            .options
            .get("type")
            .is_some_and(|kind| matches!(kind.as_str(), "tmpfs" | "ramfs" | "hugetlbfs"));
        if in_memory && is_mount_point(data).map_err(Error::file("find the mount of", data))? {
            if !mount::is_resize(&self.options, wanted) {
                return Err(Kept::InMemory);
            }
            mount::remount(wanted, data)?;
        } else {
            if !self.needs_mount() && !self.is_empty()? {
                return Err(Kept::HasData);
            }
            let may_be_empty =
                !self.needs_mount() || in_memory || mount::is_same_device(&self.options, wanted);
            if self.needs_mount() {
                self.unmount()?;
            }
            mount::mount(wanted, data)?;
            let is_empty = self.is_empty();
            self.unmount()?;
            if is_empty? && !may_be_empty {
                return Err(Kept::EmptyDevice);
            }
        }
        let record = Record {
            labels: self.labels.clone(),
            options: wanted.clone(),
            created_at: self.created_at,
        };
        Ok(record.write(self.directory())?)
    }

    fn is_empty(&self) -> Result<bool, Error> {
        let found = File::open(&self.mountpoint).and_then(|data| populate::is_empty(&data));
        found.map_err(Error::file("read volume", &self.mountpoint))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use swarm_executor_base::Timestamp;

    use super::*;
    use crate::VolumeStore;

    fn options(kind: &str, device: &str, flags: &str) -> Options {
        let pairs = [("type", kind), ("device", device), ("o", flags)];
        pairs
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into()
    }

    #[test]
    #[ignore = "needs root"]
    fn options_change_unless_the_task_would_lose_its_data() {
        let top = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(top.path()).unwrap();
        let path = |name: &str| top.path().join(name);
        let bind = |name, flags| options("none", path(name).to_str().unwrap(), flags);
        for name in ["old", "moved", "empty"] {
            fs::create_dir(path(name)).unwrap();
        }
        fs::write(path("moved/file"), "kept").unwrap();
        let tmpfs = |flags| options("tmpfs", "tmpfs", flags);
        let rows = [
            (tmpfs("size=1m"), tmpfs("size=8m"), ""),
            (tmpfs("size=1m"), tmpfs("size=1m,uid=5"), "only the size"),
            (bind("old", "bind"), bind("old", "bind,noexec"), ""),
            (bind("old", "bind"), bind("moved", "bind"), ""),
            (
                bind("old", "bind"),
                bind("empty", "bind"),
                "the new device is empty",
            ),
            (
                bind("old", "bind"),
                bind("nosuch", "bind"),
                "failed to mount",
            ),
            (
                Options::new(),
                bind("moved", "bind"),
                "the new options would hide",
            ),
        ];
        for (number, (old, new, refusal)) in rows.into_iter().enumerate() {
            let name = format!("v{number}");
            let mounted = || {
                let volume = store
                    .ensure(&name, &Options::new(), &old, Timestamp(1), |_| Ok(()))
                    .unwrap();
                if volume.needs_mount() {
                    volume.mount().unwrap();
                }
                volume
            };
            let before = mounted();
            fs::write(before.mountpoint.join("file"), "kept").unwrap();
            let refused = before
                .change_options(&new)
                .err()
                .map(|kept| kept.to_string());
            let after = mounted();
            let text = fs::read_to_string(after.mountpoint.join("file"));
            after.unmount().unwrap();
            assert_eq!(text.unwrap(), "kept", "{new:?}");
            assert_eq!(after.options, if refusal.is_empty() { new } else { old });
            assert!(refused.unwrap_or_default().starts_with(refusal), "{number}");
        }
    }
}
