//! The volumes of plugins. A plugin has the data, and the node records the name: from then on no
//! local volume can get it, whether the plugin responds or not.
//!
//! | module | subject |
//! |---|---|
//! | `search` | questions to all plugins: their volumes, and who has a name |
//! | `mounts` | `Mount` and `Unmount`, also across crashes |
//! | `file_system` | what a plugin has mounted, which may freeze |
//! | `protocol`, `records` | the calls; the node's file |
//!
//! No lock but that of one volume is held during a call.

mod file_system;
mod mounts;
mod protocol;
pub(crate) mod records;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_agent_plugin::{Kind, Plugins};
use swarm_executor_base::sys::{keyed_lock::KeyedLock, time};
use swarm_executor_base::{ContainerId, Error};
use swarm_model::types::{VolumeDriver, is_plugin_named};
use tokio::sync::OwnedMutexGuard;

pub use self::file_system::Source;
pub use self::mounts::Holder;
use self::protocol::{Described, Driver, LONG_TIMEOUT, is_refusal};
use self::records::{Record, Records};
use crate::{Volume, VolumeStore, check_name};

/// A volume that a plugin is to have.
#[derive(Clone, Copy, Debug)]
pub struct NewVolume<'a> {
    pub plugin: &'a str,
    pub name: &'a str,
    pub labels: &'a BTreeMap<String, String>,
    pub options: &'a BTreeMap<String, String>,
    /// The container of a task, if the volume is to be removed with it.
    pub task: Option<&'a ContainerId>,
}

/// This node's volumes of all plugins.
#[derive(Clone, Debug)]
pub struct PluginVolumes(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    plugins: Plugins,
    local: VolumeStore,
    records: Records,
    /// By volume. Calls that change a volume exclude each other.
    locks: KeyedLock,
    /// By plugin: whether its scope is `global`.
    scopes: Mutex<BTreeMap<String, bool>>,
    /// The plugins that owe the reply to an `Unmount`.
    slow: Mutex<BTreeSet<String>>,
    opened: tokio::time::Instant,
}

impl PluginVolumes {
    /// Calls no plugin.
    pub fn open(state_dir: &Path, plugins: Plugins, local: VolumeStore) -> Result<Self, Error> {
        Ok(Self(Arc::new(Shared {
            plugins,
            local,
            records: Records::open(state_dir.join(records::FILE))?,
            locks: KeyedLock::default(),
            scopes: Mutex::default(),
            slow: Mutex::default(),
            opened: tokio::time::Instant::now(),
        })))
    }

    /// What the node knows of a volume without a call.
    pub fn recorded(&self, name: &str) -> Option<Volume> {
        Some(self.of_record(name, self.0.records.volume(name)?))
    }

    /// The recorded volumes of a plugin.
    pub fn of_plugin(&self, plugin: &str) -> Vec<String> {
        self.names(|record| is_plugin_named(&record.plugin, plugin))
    }

    /// The anonymous volumes of a task's container.
    pub fn of_task(&self, id: &ContainerId) -> Vec<String> {
        self.names(|record| record.task == id.as_str())
    }

    /// Lets those outlive the container.
    pub fn keep(&self, id: &ContainerId) -> Result<(), Error> {
        self.0.records.change(|stored| {
            let all = stored.volumes.values_mut();
            for record in all.filter(|record| record.task == id.as_str()) {
                record.task.clear();
            }
        })
    }

    /// Makes the volume unless the plugin has it. Also returns whether it is new on this node.
    pub async fn create(&self, new: NewVolume<'_>) -> Result<(Volume, bool), Error> {
        let (name, failed) = (new.name, failure("create", new.name));
        let driver = self.driver("create", name, new.plugin).await?;
        let _alone = self.lock("create", name).await?;
        if self.is_local(name)? {
            return Err(taken(name, VolumeDriver::LOCAL));
        }
        let known = self.0.records.volume(name);
        let is_new = known.is_none();
        let mut record = known.unwrap_or_else(|| Record {
            plugin: driver.name().to_owned(),
            labels: new.labels.clone(),
            options: new.options.clone(),
            created_at: time::now(),
            task: new.task.map_or_default(ToString::to_string),
        });
        if !is_plugin_named(&record.plugin, driver.name()) {
            return Err(taken(name, &record.plugin));
        }
        self.learn_scope(&driver).await.map_err(&failed)?;
        let found = driver.find(name).await.map_err(&failed)?;
        if found.is_none() {
            if !new.options.is_empty() {
                record.options.clone_from(new.options);
            }
            let created = driver.create(name, &record.options).await;
            created.map_err(&failed)?;
        }
        let records = &self.0.records;
        records.change(|stored| drop(stored.volumes.insert(name.to_owned(), record.clone())))?;
        let described = found.map(|found| self.describe(&driver, found));
        let volume = described.unwrap_or_else(|| self.of_record(name, record));
        Ok((volume, is_new))
    }

    /// What the plugin says about a volume.
    pub async fn inspect(&self, plugin: &str, name: &str) -> Result<Option<Volume>, Error> {
        let failed = failure("get", name);
        let driver = self.driver("get", name, plugin).await?;
        self.learn_scope(&driver).await.map_err(&failed)?;
        let found = driver.find(name).await.map_err(&failed)?;
        Ok(found.map(|found| self.describe(&driver, found)))
    }

    /// Has the plugin remove a volume that no container has.
    pub async fn remove(&self, plugin: &str, name: &str) -> Result<(), Error> {
        let failed = failure("remove", name);
        let driver = self.driver("remove", name, plugin).await?;
        let _alone = self.lock("remove", name).await?;
        self.unmount_released(name).await.map_err(&failed)?;
        let leases = self.0.records.leases(|lease| lease.volume == name);
        if !leases.is_empty() {
            let users = leases.into_values().map(|lease| lease.holder).collect();
            let name = name.to_owned();
            return Err(Error::VolumeInUse { name, users });
        }
        let removed = match driver.get(name).await {
            Ok(_) => driver.remove(name).await,
            // Another node may have removed it. But a plugin without its storage refuses, too.
            Err(error) if is_refusal(&error) => {
                let listed = driver.list().await;
                let is_gone = listed.is_ok_and(|all| all.iter().all(|it| it.name != name));
                if is_gone { Ok(()) } else { Err(error) }
            }
            Err(error) => Err(error),
        };
        removed.map_err(&failed)?;
        self.forget(name)
    }

    /// Removes volumes without a caller that waits for the plugin.
    pub fn remove_later(&self, names: Vec<String>) {
        for name in names {
            let volumes = self.clone();
            tokio::spawn(async move {
                if let Some(record) = volumes.0.records.volume(&name)
                    && let Err(error) = volumes.remove(&record.plugin, &name).await
                {
                    tracing::warn!(%error, "cannot remove an anonymous volume; it stays until `docker volume rm`");
                }
            });
        }
    }

    /// Frees the name, and gives up the volume's mounts. The plugin is not told.
    pub fn forget(&self, name: &str) -> Result<(), Error> {
        self.0.records.change(|stored| {
            stored.volumes.remove(name);
            stored.mounts.retain(|_, lease| lease.volume != name);
        })
    }

    fn names(&self, is_wanted: impl Fn(&Record) -> bool) -> Vec<String> {
        let stored = self.0.records.stored();
        let wanted = stored.volumes.iter().filter(|(_, it)| is_wanted(it));
        wanted.map(|(name, _)| name.clone()).collect()
    }

    fn is_local(&self, name: &str) -> Result<bool, Error> {
        Ok(check_name(name).is_ok() && self.0.local.get(name)?.is_some())
    }

    async fn driver(
        &self,
        action: &'static str,
        name: &str,
        plugin: &str,
    ) -> Result<Driver, Error> {
        let found = self.0.plugins.get(plugin, Kind::Volume).await;
        found.map(Driver).map_err(lookup(action, name, plugin))
    }

    async fn lock(&self, action: &'static str, name: &str) -> Result<OwnedMutexGuard<()>, Error> {
        let locked = tokio::time::timeout(LONG_TIMEOUT, self.0.locks.lock(name)).await;
        let reason = "its plugin has not replied to an earlier call";
        locked.map_err(|_| error_of(action, name, reason))
    }

    /// Asks each plugin once.
    async fn learn_scope(&self, driver: &Driver) -> Result<(), swarm_agent_plugin::Error> {
        if !self.0.scopes.lock().contains_key(driver.name()) {
            let is_global = driver.is_global().await?;
            self.0
                .scopes
                .lock()
                .insert(driver.name().to_owned(), is_global);
        }
        Ok(())
    }

    fn of_record(&self, name: &str, record: Record) -> Volume {
        Volume {
            name: name.to_owned(),
            is_global: self.0.scopes.lock().get(&record.plugin) == Some(&true),
            driver: VolumeDriver::Plugin(record.plugin),
            labels: record.labels,
            options: record.options,
            created_at: record.created_at,
            ..Volume::default()
        }
    }

    /// What the plugin says about a volume, with what the node has recorded.
    fn describe(&self, driver: &Driver, described: Described) -> Volume {
        let known = self.0.records.volume(&described.name).unwrap_or_default();
        let created_at = described.created_at.as_deref().and_then(time::parse);
        let record = Record {
            plugin: driver.name().to_owned(),
            created_at: created_at.unwrap_or(known.created_at),
            ..known
        };
        Volume {
            mountpoint: driver.mountpoint(&described).unwrap_or_default(),
            status: described
                .status
                .filter(|it| it.as_object().is_some_and(|it| !it.is_empty())),
            ..self.of_record(&described.name, record)
        }
    }
}

pub(crate) fn taken(name: &str, driver: &str) -> Error {
    Error::VolumeOfOtherDriver {
        name: name.to_owned(),
        driver: driver.to_owned(),
    }
}

fn error_of(action: &'static str, name: &str, reason: impl Display) -> Error {
    Error::VolumePlugin {
        action,
        name: name.to_owned(),
        reason: reason.to_string(),
        is_absent: false,
    }
}

/// For `map_err` on a call.
fn failure(action: &'static str, name: &str) -> impl Fn(swarm_agent_plugin::Error) -> Error {
    move |error| Error::VolumePlugin {
        action,
        name: name.to_owned(),
        reason: error.to_string(),
        is_absent: error.is_absent(),
    }
}

/// For `map_err` on the search for a plugin.
fn lookup(
    action: &'static str,
    name: &str,
    plugin: &str,
) -> impl Fn(swarm_agent_plugin::Error) -> Error {
    move |error| Error::VolumePlugin {
        action,
        name: name.to_owned(),
        reason: format!("error looking up volume plugin {plugin}: {error}"),
        is_absent: error.is_absent(),
    }
}
