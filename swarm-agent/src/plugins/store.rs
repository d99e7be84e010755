//! The files of managed plugins. Each change takes effect by one rename, after a sync.
//!
//! ```text
//! plugins/ID/plugin.json        the record, which names the version in use
//! plugins/ID/versions/VERSION/  manifest, configuration, layers and rootfs
//! plugins/ID/propagated-mount/  the plugin's data, which no upgrade touches
//! plugins/ID/plugin.log         its output
//! plugins/tmp/                  what is not installed yet, or no longer
//! ```

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use swarm_agent_executor::{ContainerId, PluginPackage};
use swarm_api::plugin::{PluginChanges, PluginConfig};
use swarm_disk::Survives;
use swarm_executor_base::sys::random::random;
use swarm_executor_base::sys::{
    blocking::{blocking, sync_tree},
    dir_tree,
};
use tracing::warn;

const RECORD: &str = "plugin.json";
const VERSIONS: &str = "versions";
const TEMPORARY: &str = "tmp";

/// `plugin.json`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    pub(super) name: String,
    /// Where it was pulled from, or its name.
    pub(super) reference: String,
    pub(super) version: String,
    pub(super) enabled: bool,
    /// Of `plugin enable`.
    pub(super) timeout_seconds: u64,
    pub(super) changes: PluginChanges,
}

/// An installed plugin.
#[derive(Clone)]
pub(super) struct Stored {
    pub(super) id: ContainerId,
    pub(super) directory: PathBuf,
    pub(super) record: Record,
    pub(super) config: PluginConfig,
}

impl Stored {
    fn read(directory: PathBuf) -> anyhow::Result<Self> {
        let name = directory.file_name().unwrap_or_default();
        let record: Record = serde_json::from_slice(&fs::read(directory.join(RECORD))?)?;
        let package = PluginPackage::new(directory.join(VERSIONS).join(&record.version));
        Ok(Self {
            id: ContainerId::new(name.to_string_lossy())?,
            config: PluginConfig::parse(&package.config()?)?,
            directory,
            record,
        })
    }

    pub(super) fn package(&self) -> PluginPackage {
        PluginPackage::new(self.directory.join(VERSIONS).join(&self.record.version))
    }

    pub(super) fn propagated_mount(&self) -> PathBuf {
        self.directory.join("propagated-mount")
    }

    pub(super) fn log(&self) -> PathBuf {
        self.directory.join("plugin.log")
    }

    pub(super) fn save(&self) -> io::Result<()> {
        save(&self.directory, &self.record)
    }

    /// Removes the versions that an upgrade has replaced, or has not put to use.
    pub(super) fn remove_other_versions(&self) {
        for version in entries(&self.directory.join(VERSIONS)) {
            if !version.ends_with(&self.record.version) {
                discard(&version);
            }
        }
    }
}

/// A plugin's directory that is being filled. Dropping it removes what is still there.
pub(super) struct Draft {
    pub(super) id: ContainerId,
    directory: PathBuf,
}

impl Draft {
    pub(super) fn version(&self) -> String {
        self.id.short().to_owned()
    }

    fn version_directory(&self) -> PathBuf {
        self.directory.join(VERSIONS).join(self.version())
    }

    pub(super) fn package(&self) -> PluginPackage {
        PluginPackage::new(self.version_directory())
    }

    /// A place for the archive that the client sends.
    pub(super) fn upload(&self) -> PathBuf {
        self.directory.join("upload")
    }

    /// Makes its files survive a power cut.
    pub(super) fn sync(&self) -> io::Result<()> {
        blocking(|| sync_tree(&self.directory))
    }

    /// Moves its version, which is synced, beside that of an installed plugin.
    pub(super) fn add_to(self, plugin: &Stored) -> io::Result<()> {
        let target = plugin.directory.join(VERSIONS).join(self.version());
        fs::rename(self.version_directory(), &target)?;
        blocking(|| swarm_disk::sync_parent(&target))
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        discard(&self.directory);
    }
}

/// The directory of all plugins. It exists from the first installation on.
pub(super) struct Store {
    root: PathBuf,
}

impl Store {
    /// Reads the plugins, and removes what an earlier agent left half done.
    pub(super) fn open(root: PathBuf) -> (Self, Vec<Stored>) {
        let mut plugins = Vec::new();
        for path in entries(&root) {
            if path.ends_with(TEMPORARY) {
                discard(&path);
                continue;
            }
            match Stored::read(path.clone()) {
                Ok(plugin) => {
                    plugin.remove_other_versions();
                    plugins.push(plugin);
                }
                Err(error) => warn!(
                    finding = "restart",
                    %error, directory = %path.display(),
                    "cannot read a plugin, so it is left out; its files are kept"
                ),
            }
        }
        (Self { root }, plugins)
    }

    pub(super) fn draft(&self) -> io::Result<Draft> {
        let id = ContainerId::from_random(random()?);
        let directory = self.root.join(TEMPORARY).join(id.as_str());
        let draft = Draft { id, directory };
        create_private(&draft.version_directory())?;
        Ok(draft)
    }

    /// Makes a draft, which is synced, a plugin. Returns its directory.
    pub(super) fn install(&self, draft: &Draft, record: &Record) -> io::Result<PathBuf> {
        let directory = self.root.join(draft.id.as_str());
        save(&draft.directory, record)?;
        move_durably(&draft.directory, &directory, &directory)?;
        Ok(directory)
    }

    /// Removes a plugin below which nothing is mounted.
    pub(super) fn remove(&self, plugin: &Stored) -> io::Result<()> {
        let temporary = self.root.join(TEMPORARY);
        create_private(&temporary)?;
        let removed = temporary.join(plugin.id.as_str());
        move_durably(&plugin.directory, &removed, &plugin.directory)?;
        discard(&removed);
        Ok(())
    }
}

/// Renames a directory, and syncs the parent of `synced`. After an error it is where it was.
fn move_durably(from: &Path, to: &Path, synced: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    let synced = blocking(|| swarm_disk::sync_parent(synced));
    synced.or_else(|error| fs::rename(to, from).and(Err(error)))
}

fn save(directory: &Path, record: &Record) -> io::Result<()> {
    let (path, json) = (directory.join(RECORD), serde_json::to_vec(record)?);
    blocking(|| swarm_disk::replace(&path, &json, 0o600, Survives::PowerCut))
}

fn create_private(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

fn discard(path: &Path) {
    if let Err(error) = blocking(|| dir_tree::remove(path)) {
        warn!(%error, path = %path.display(), "cannot remove a plugin's files; the next start retries");
    }
}

#[cfg(test)]
mod tests {
    use swarm_samples::{copy_release, distinct_samples, lost_from, releases_and_present};

    use super::*;

    #[test]
    fn the_managed_plugin_of_every_release_keeps_its_record() {
        let write = |directory: &Path| {
            let (store, _) = Store::open(directory.to_owned());
            let draft = store.draft()?;
            fs::write(draft.version_directory().join("config.json"), "{}")?;
            let record = Record {
                version: draft.version(),
                ..distinct_samples().unwrap().remove(0)
            };
            store.install(&draft, &record).map(drop)
        };
        let present = tempfile::tempdir().unwrap();
        for release in releases_and_present("plugins", present.path(), write).unwrap() {
            let copy = tempfile::tempdir().unwrap();
            copy_release(&release, copy.path()).unwrap();
            let (_, found) = Store::open(copy.path().to_owned());
            assert_eq!(found.len(), 1);
            let file = found[0].directory.join(RECORD);
            assert_eq!(lost_from(&file, &found[0].record).unwrap(), None);
        }
    }

    #[test]
    fn an_interrupted_install_or_upgrade_of_a_plugin_leaves_the_old_state() {
        let root = tempfile::tempdir().unwrap();
        let open = || Store::open(root.path().to_owned());
        let (store, _) = open();
        let draft = || {
            let draft = store.draft().unwrap();
            fs::write(draft.version_directory().join("config.json"), "{}").unwrap();
            draft
        };
        let first = draft();
        // As release 0.4.0 writes it.
        let record = serde_json::json!({
            "name": "a:1", "reference": "a:1", "version": first.version(), "enabled": true,
            "timeout_seconds": 30, "changes": {"DEBUG.value": "1"},
        });
        let record = serde_json::from_value(record).unwrap();
        let directory = store.install(&first, &record).unwrap();
        let plugin = Stored::read(directory.clone()).unwrap();
        fs::create_dir_all(plugin.propagated_mount().join("data")).unwrap();
        draft().add_to(&plugin).unwrap();
        let unfinished = draft();
        let damaged = root.path().join("damaged");
        fs::create_dir(&damaged).unwrap();

        let (_, found) = open();
        let ids: Vec<_> = found.iter().map(|it| &it.id).collect();
        assert_eq!(ids, [&first.id]);
        let versions = directory.join(VERSIONS);
        assert_eq!(entries(&versions), [versions.join(first.version())]);
        assert!(plugin.propagated_mount().join("data").exists());
        assert!(!unfinished.directory.exists() && damaged.exists());

        store.remove(&plugin).unwrap();
        assert!(open().1.is_empty() && !directory.exists());
    }
}
