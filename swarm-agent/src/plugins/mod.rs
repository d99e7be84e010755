//! Managed plugins: `docker plugin`.
//!
//! A plugin's record says whether it is to run. A change is saved after the process has followed
//! it, and every agent begins by making the processes follow the records. So a crash in the middle
//! of a change undoes it.
//!
//! | file | subject |
//! |---|---|
//! | `install` | create, pull, upgrade and push |
//! | `lifecycle` | enable, disable, set and remove; restarts |
//! | `log_users` | the containers that keep a log plugin in use |
//! | `describe`, `store` | what follows from a plugin's files; the files |

mod describe;
mod install;
mod lifecycle;
mod log_users;
mod store;

use std::{collections::BTreeMap, fmt::Display, path::PathBuf, sync::Arc};

use parking_lot::{Mutex, MutexGuard};
use swarm_agent_executor::{Executor, PluginRunner};
use swarm_agent_plugin::Plugins;
use swarm_api::{
    HttpError,
    plugin::{self, Plugin},
};
use tokio::sync::OwnedMutexGuard;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use self::store::{Store, Stored};
use crate::network::plugins::NetworkPlugins;

/// The task that restarts a plugin. Its lock is held while the plugin is changed or started.
type Supervisor = Option<AbortOnDropHandle<()>>;

struct Entry {
    stored: Stored,
    supervisor: Arc<tokio::sync::Mutex<Supervisor>>,
}

/// This node's managed plugins.
pub(crate) struct ManagedPlugins {
    store: Store,
    runner: PluginRunner,
    /// Where the callers of plugins find them.
    callable: Plugins,
    /// Knows the volumes that use a plugin.
    executor: Arc<dyn Executor>,
    /// Knows the networks that do.
    networks: Arc<NetworkPlugins>,
    /// By identifier.
    entries: Mutex<BTreeMap<String, Entry>>,
    /// Held while a name is taken.
    naming: Mutex<()>,
    shutting_down: CancellationToken,
}

impl ManagedPlugins {
    /// Adopts the plugins that run, and starts the other enabled ones.
    pub(crate) async fn resume(
        directory: PathBuf,
        runner: PluginRunner,
        callable: Plugins,
        executor: Arc<dyn Executor>,
        networks: Arc<NetworkPlugins>,
    ) -> Arc<Self> {
        let (store, found) = Store::open(directory);
        let plugins = Arc::new(Self {
            store,
            runner,
            callable,
            executor,
            networks,
            entries: Mutex::default(),
            naming: Mutex::default(),
            shutting_down: CancellationToken::new(),
        });
        for plugin in found {
            plugins.publish(plugin);
        }
        plugins.follow_records().await;
        plugins
    }

    pub(crate) fn list(&self) -> Vec<Plugin> {
        let mut all: Vec<_> = self.all().iter().map(Stored::shown).collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.entries.lock()
    }

    fn all(&self) -> Vec<Stored> {
        let entries = self.entries();
        entries.values().map(|it| it.stored.clone()).collect()
    }

    fn get(&self, id: &str) -> Result<Stored, HttpError> {
        let found = self.entries().get(id).map(|it| it.stored.clone());
        found.ok_or_else(|| plugin::not_found(id))
    }

    /// Waits for the other changes of a plugin, and returns it as they have left it.
    async fn lock(&self, id: &str) -> Result<(OwnedMutexGuard<Supervisor>, Stored), HttpError> {
        let lock = self.entries().get(id).map(|it| Arc::clone(&it.supervisor));
        let lock = lock.ok_or_else(|| plugin::not_found(id))?;
        Ok((lock.lock_owned().await, self.get(id)?))
    }

    /// Shows a plugin as it is saved to clients and callers.
    fn publish(&self, stored: Stored) {
        self.register(&stored);
        let (id, mut entries) = (stored.id.to_string(), self.entries());
        let supervisor = entries.remove(&id).map(|it| it.supervisor);
        let supervisor = supervisor.unwrap_or_default();
        entries.insert(id, Entry { stored, supervisor });
    }

    fn register(&self, plugin: &Stored) {
        let sockets = self.runner.socket_directory(&plugin.id);
        self.callable.register(plugin.callable(&sockets));
    }

    fn save(&self, plugin: &Stored) -> Result<(), HttpError> {
        plugin.save().map_err(failed("save", &plugin.record.name))?;
        self.publish(plugin.clone());
        Ok(())
    }
}

/// For `map_err`.
fn failed<E: Display>(action: &str, name: &str) -> impl FnOnce(E) -> HttpError + use<E> {
    let what = format!("cannot {action} plugin {name}");
    move |error| HttpError::new(500, format!("{what}: {error}"))
}

fn conflict(text: String) -> HttpError {
    HttpError::new(409, text)
}
