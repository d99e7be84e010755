//! Questions to all plugins at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use swarm_agent_plugin::{Error as CallError, Kind};
use swarm_executor_base::Error;
use swarm_model::types::is_plugin_named;

use super::protocol::{Described, Driver};
use super::{PluginVolumes, error_of, taken};
use crate::Volume;

/// How long one plugin may delay the list of all volumes, which then has a warning.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a plugin may take to tell whether it has a name. Then the operation fails.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(15);

/// What a plugin has, or why that is not known.
type Answer = Result<(Driver, Vec<Described>), String>;

impl PluginVolumes {
    /// The volumes of all plugins but those with the name of a local one, and the warnings. Of a
    /// plugin that fails, the recorded volumes are listed.
    pub async fn list(&self) -> Result<(Vec<Volume>, Vec<String>), Error> {
        let (mut volumes, mut warnings) = (BTreeMap::new(), Vec::new());
        let recorded = self.0.records.stored().volumes.clone();
        for (plugin, answer) in self.ask_all(None, LIST_TIMEOUT).await {
            let found: Vec<Volume> = match answer {
                Ok((driver, all)) => {
                    let all = all.into_iter().map(|it| Described { status: None, ..it });
                    all.map(|it| self.describe(&driver, it)).collect()
                }
                Err(reason) => {
                    warnings.push(format!("list {plugin}: {reason}"));
                    let names = self.of_plugin(&plugin);
                    names.iter().filter_map(|it| self.recorded(it)).collect()
                }
            };
            for volume in found {
                let owner = recorded.get(&volume.name).map(|record| &record.plugin);
                if owner.is_none_or(|it| is_plugin_named(it, &plugin))
                    && !self.is_local(&volume.name)?
                {
                    volumes.entry(volume.name.clone()).or_insert(volume);
                }
            }
        }
        Ok((volumes.into_values().collect(), warnings))
    }

    /// The plugin that has a volume for which no driver was named. As in Docker, the plugins are
    /// asked about a name that is new on this node. Unlike there, it is an error if one cannot tell:
    /// an empty local volume would hide the plugin's for good.
    pub async fn plugin_of(&self, name: &str) -> Result<Option<String>, Error> {
        match (self.0.records.volume(name), self.is_local(name)?) {
            (Some(record), true) => return Err(taken(name, &record.plugin)),
            (Some(record), false) => return Ok(Some(record.plugin)),
            (None, true) => return Ok(None),
            (None, false) => {}
        }
        let mut outcome = Ok(None);
        for (plugin, answer) in self.ask_all(Some(name), SEARCH_TIMEOUT).await {
            match answer {
                Ok((_, found)) if found.is_empty() => {}
                Ok(_) => return Ok(Some(plugin)),
                Err(reason) => {
                    let reason = format!(
                        "cannot tell whether the plugin {plugin} has this volume: {reason}; fix the plugin, or use `docker volume create --driver local {name}`"
                    );
                    outcome = Err(error_of("get", name, reason));
                }
            }
        }
        outcome
    }

    /// Those that run, those that have died, and those of recorded volumes.
    fn known_plugins(&self) -> BTreeSet<String> {
        let running = self.0.plugins.all(Kind::Volume);
        let mut all: BTreeSet<_> = running.iter().map(|it| it.name().to_owned()).collect();
        all.extend(self.0.plugins.dead(Kind::Volume));
        let stored = self.0.records.stored();
        for record in stored.volumes.values() {
            if !all.iter().any(|it| is_plugin_named(it, &record.plugin)) {
                all.insert(record.plugin.clone());
            }
        }
        all
    }

    /// Asks for one volume, or for all.
    async fn ask_all(&self, name: Option<&str>, limit: Duration) -> Vec<(String, Answer)> {
        let answers = self.known_plugins().into_iter().map(|plugin| async move {
            let answer = match tokio::time::timeout(limit, self.ask(&plugin, name)).await {
                Ok(answer) => answer.map_err(|error| error.to_string()),
                Err(_) => Err(format!("no reply within {limit:?}")),
            };
            (plugin, answer)
        });
        join_all(answers).await
    }

    async fn ask(
        &self,
        plugin: &str,
        name: Option<&str>,
    ) -> Result<(Driver, Vec<Described>), CallError> {
        let driver = Driver(self.0.plugins.get(plugin, Kind::Volume).await?);
        self.learn_scope(&driver).await?;
        let found = match name {
            Some(name) => Vec::from_iter(search(&driver, name).await?),
            None => driver.list().await?,
        };
        Ok((driver, found))
    }
}

/// A plugin without its storage refuses `Get` as it does for a missing volume, but it has no list.
async fn search(driver: &Driver, name: &str) -> Result<Option<Described>, CallError> {
    if let Some(found) = driver.find(name).await? {
        return Ok(Some(found));
    }
    match driver.list().await {
        Err(CallError::Failed { status: 404, .. }) => Ok(None),
        listed => Ok(listed?.into_iter().find(|it| it.name == name)),
    }
}
