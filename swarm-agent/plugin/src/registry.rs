//! The plugins of this host, by name: the managed ones, and the socket plugins that are activated.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use swarm_model::types::{Drivers, is_plugin_named};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    Directories, Error, Kind, Managed, Plugin,
    discovery::PluginFile,
    endpoint::{Endpoint, RETRY_PAUSE},
    plugin::Origin,
    spec,
};

/// How long a socket plugin may take to say what it provides.
pub const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The default of [`Plugins::orphaned_call_timeout`].
const ORPHANED_CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The plugins of this host. Clones share them. The default finds no socket plugins.
#[derive(Clone, Debug, Default)]
pub struct Plugins(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    directories: Directories,
    orphaned_call_timeout: Option<Duration>,
    known: Mutex<Known>,
    available: watch::Sender<Drivers>,
}

#[derive(Debug, Default)]
struct Known {
    managed: BTreeMap<String, Managed>,
    activated: BTreeMap<String, Activated>,
    /// What each socket plugin provided at its last activation, however long ago.
    provided: BTreeMap<String, Vec<Kind>>,
}

/// A socket plugin that has said what it provides.
#[derive(Clone, Debug)]
pub(crate) struct Activated {
    file: PluginFile,
    pub(crate) endpoint: Endpoint,
    kinds: Vec<Kind>,
}

/// The reply to `Plugin.Activate`.
#[derive(Debug, Deserialize)]
struct Manifest {
    #[serde(rename = "Implements", alias = "implements")]
    implements: Option<Vec<String>>,
}

impl Known {
    fn find_managed(&self, name: &str) -> Option<&Managed> {
        let mut all = self.managed.values();
        all.find(|it| is_plugin_named(&it.name, name) || it.id == name)
    }

    fn enabled(&self) -> impl Iterator<Item = &Managed> {
        self.managed.values().filter(|it| it.enabled)
    }

    /// A managed plugin hides a socket plugin of its name.
    fn sockets(&self) -> impl Iterator<Item = (&String, &Activated)> {
        (self.activated.iter()).filter(|(name, _)| self.find_managed(name).is_none())
    }
}

impl Plugins {
    pub fn new(directories: Directories) -> Self {
        Self::with_orphaned_call_timeout(directories, None)
    }

    /// For tests, which would otherwise wait out the default.
    pub fn with_orphaned_call_timeout(directories: Directories, timeout: Option<Duration>) -> Self {
        Self(Arc::new(Shared {
            directories,
            orphaned_call_timeout: timeout,
            ..Shared::default()
        }))
    }

    /// How long a new agent lets a plugin finish a call of the one that crashed, before it undoes
    /// that call. Plugins serve calls concurrently, so the undoing could otherwise come first.
    pub fn orphaned_call_timeout(&self) -> Duration {
        (self.0.orphaned_call_timeout).unwrap_or(ORPHANED_CALL_TIMEOUT)
    }

    /// Finds a plugin: a managed one by its name or ID, or else a socket plugin, which is activated
    /// at its first use.
    pub async fn get(&self, name: &str, kind: Kind) -> Result<Plugin, Error> {
        let (plugin, kinds) = self.find(name).await?;
        if kinds.contains(&kind) {
            return Ok(plugin);
        }
        let name = plugin.name;
        Err(Error::WrongKind { name, kind })
    }

    /// As [`Self::get`], but waits for a plugin that is absent, as one may be after a boot.
    pub async fn wait_for(
        &self,
        name: &str,
        kind: Kind,
        timeout: Duration,
    ) -> Result<Plugin, Error> {
        let deadline = Instant::now() + timeout;
        loop {
            match self.get(name, kind).await {
                Err(error) if error.is_absent() && Instant::now() < deadline => {}
                result => return result,
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// The enabled managed plugins and the activated socket plugins of a kind, sorted by name.
    pub fn all(&self, kind: Kind) -> Vec<Plugin> {
        let known = self.known();
        let managed = known.enabled().filter(|it| it.kinds.contains(&kind));
        let sockets = known.sockets().filter(|(_, it)| it.kinds.contains(&kind));
        let sockets = sockets.map(|(name, it)| self.socket_plugin(name, it.endpoint.clone()));
        let mut all: Vec<_> = managed.map(managed_plugin).chain(sockets).collect();
        all.sort_by(|left, right| left.name.cmp(&right.name));
        all
    }

    /// The names of the socket plugins of a kind that have ceased to reply and have left their file.
    pub fn dead(&self, kind: Kind) -> Vec<String> {
        let known = self.known();
        let is_up =
            |name: &str| known.activated.contains_key(name) || known.find_managed(name).is_some();
        let down = (known.provided.iter()).filter(|(name, it)| it.contains(&kind) && !is_up(name));
        let mut names: Vec<_> = down.map(|(name, _)| name.clone()).collect();
        drop(known);
        names.retain(|name| self.directories().find(name).is_some());
        names
    }

    /// The names of the plugins that can be used, whenever they change.
    pub fn available(&self) -> watch::Receiver<Drivers> {
        self.0.available.subscribe()
    }

    /// The names of the socket plugins among them. Docker's `info` lists no others.
    pub fn socket_names(&self) -> Drivers {
        names((self.known().sockets()).map(|(name, it)| (name, &it.kinds)))
    }

    /// Adds a managed plugin, or replaces the one of its name.
    pub fn register(&self, plugin: Managed) {
        self.change(|known| drop(known.managed.insert(plugin.name.clone(), plugin)));
    }

    /// Removes a managed plugin, by its name with the tag.
    pub fn unregister(&self, name: &str) {
        self.change(|known| drop(known.managed.remove(name)));
    }

    pub(crate) fn directories(&self) -> &Directories {
        &self.0.directories
    }

    /// Activates a socket plugin, unless that was done since its file last changed.
    pub(crate) async fn activate(&self, name: &str, file: &PluginFile) -> Result<Activated, Error> {
        let earlier = self.known().activated.get(name).cloned();
        if let Some(activated) = earlier.filter(|it| it.file == *file) {
            return Ok(activated);
        }
        let result = self.ask(name, file).await;
        match &result {
            Ok(activated) => self.change(|known| {
                known.activated.insert(name.to_owned(), activated.clone());
                (known.provided).insert(name.to_owned(), activated.kinds.clone());
            }),
            Err(_) => self.deactivate(|other| other == name),
        }
        result
    }

    /// Forgets the activation of the socket plugins with these names.
    pub(crate) fn deactivate(&self, is_gone: impl Fn(&str) -> bool) {
        self.change(|known| known.activated.retain(|name, _| !is_gone(name)));
    }

    async fn find(&self, name: &str) -> Result<(Plugin, Vec<Kind>), Error> {
        let managed = self.known().find_managed(name).cloned();
        match managed {
            Some(managed) if managed.enabled => Ok((managed_plugin(&managed), managed.kinds)),
            Some(Managed { name, .. }) => Err(Error::Disabled { name }),
            None => {
                let file = self.directories().find(name);
                let file = file.ok_or_else(|| Error::NotFound { name: name.into() })?;
                let activated = self.activate(name, &file).await?;
                let plugin = self.socket_plugin(name, activated.endpoint);
                Ok((plugin, activated.kinds))
            }
        }
    }

    async fn ask(&self, name: &str, file: &PluginFile) -> Result<Activated, Error> {
        let endpoint = spec::endpoint(file).map_err(|reason| Error::InvalidSpec {
            name: name.to_owned(),
            path: file.path.clone(),
            reason,
        })?;
        let plugin = self.socket_plugin(name, endpoint);
        let manifest = plugin.post::<Manifest>("Plugin.Activate", Vec::new(), ACTIVATION_TIMEOUT);
        let protocols = manifest.await?.implements.unwrap_or_default();
        Ok(Activated {
            file: file.clone(),
            endpoint: plugin.endpoint,
            kinds: (protocols.iter().filter_map(|it| Kind::of_protocol(it))).collect(),
        })
    }

    fn socket_plugin(&self, name: &str, endpoint: Endpoint) -> Plugin {
        Plugin {
            name: name.to_owned(),
            endpoint,
            origin: Origin::Socket(self.clone()),
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.known.lock()
    }

    fn change(&self, change: impl FnOnce(&mut Known)) {
        let mut known = self.known();
        change(&mut known);
        let managed = known.enabled().map(|it| (&it.name, &it.kinds));
        let now = names(managed.chain(known.sockets().map(|(name, it)| (name, &it.kinds))));
        if *self.0.available.borrow() != now {
            self.0.available.send_replace(now);
        }
    }
}

fn managed_plugin(managed: &Managed) -> Plugin {
    Plugin {
        name: managed.name.clone(),
        endpoint: Endpoint::Unix(managed.socket.clone()),
        origin: Origin::Managed(Box::new(managed.clone())),
    }
}

fn names<'a>(plugins: impl Iterator<Item = (&'a String, &'a Vec<Kind>)>) -> Drivers {
    let mut drivers = Drivers::default();
    for (name, kinds) in plugins {
        for kind in kinds {
            if let Some(list) = kind.list(&mut drivers) {
                list.push(name.clone());
            }
        }
    }
    drivers
}
