//! Questions to all plugins at once. One that does not reply in time is left out with a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use swarm_agent_plugin::Kind;
use swarm_core::model::is_plugin_named;
use swarm_executor_base::Error;

use super::protocol::{Described, Driver};
use super::{PluginVolumes, taken};
use crate::Volume;

/// How long one plugin may delay what may not concern it.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// What a plugin has, or why that is not known.
type Answer = Result<(Driver, Vec<Described>), String>;

impl PluginVolumes {
    /// The volumes of all plugins but those with the name of a local one, and the warnings. Of a
    /// plugin that fails, the recorded volumes are listed.
    pub async fn list(&self) -> Result<(Vec<Volume>, Vec<String>), Error> {
        let (mut volumes, mut warnings) = (BTreeMap::new(), Vec::new());
        let mut plugins = self.running_plugins();
        let recorded = self.0.records.stored().volumes.clone();
        for record in recorded.values() {
            if !plugins.iter().any(|it| is_plugin_named(it, &record.plugin)) {
                plugins.insert(record.plugin.clone());
            }
        }
        for (plugin, answer) in self.ask_all(plugins, None).await {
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
    /// asked about a name that is new on this node. Those that cannot tell add a warning.
    pub async fn plugin_of(
        &self,
        name: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Option<String>, Error> {
        match (self.0.records.volume(name), self.is_local(name)?) {
            (Some(record), true) => return Err(taken(name, &record.plugin)),
            (Some(record), false) => return Ok(Some(record.plugin)),
            (None, true) => return Ok(None),
            (None, false) => {}
        }
        for (plugin, answer) in self.ask_all(self.running_plugins(), Some(name)).await {
            match answer {
                Ok((_, found)) if found.is_empty() => {}
                Ok(_) => return Ok(Some(plugin)),
                Err(reason) => {
                    let text = format!(
                        "cannot tell whether the plugin {plugin} has a volume {name}: {reason}"
                    );
                    tracing::warn!("{text}");
                    warnings.push(text);
                }
            }
        }
        Ok(None)
    }

    fn running_plugins(&self) -> BTreeSet<String> {
        let all = self.0.plugins.all(Kind::Volume);
        all.iter().map(|plugin| plugin.name().to_owned()).collect()
    }

    /// Asks for one volume, or for all.
    async fn ask_all(
        &self,
        plugins: BTreeSet<String>,
        name: Option<&str>,
    ) -> Vec<(String, Answer)> {
        let answers = plugins.into_iter().map(|plugin| async move {
            let answer = match tokio::time::timeout(SEARCH_TIMEOUT, self.ask(&plugin, name)).await {
                Ok(answer) => answer.map_err(|error| error.to_string()),
                Err(_) => Err(format!("no reply within {SEARCH_TIMEOUT:?}")),
            };
            (plugin, answer)
        });
        join_all(answers).await
    }

    async fn ask(
        &self,
        plugin: &str,
        name: Option<&str>,
    ) -> Result<(Driver, Vec<Described>), swarm_agent_plugin::Error> {
        let driver = Driver(self.0.plugins.get(plugin, Kind::Volume).await?);
        self.learn_scope(&driver).await?;
        let found = match name {
            Some(name) => Vec::from_iter(driver.find(name).await?),
            None => driver.list().await?,
        };
        Ok((driver, found))
    }
}
