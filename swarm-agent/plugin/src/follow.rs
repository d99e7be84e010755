//! Follows the socket plugins that appear and disappear, so that the node can report them before a
//! task uses one. The directories are polled, because they need not exist.

use std::{collections::BTreeMap, time::Duration};

use tokio::{task::spawn_blocking, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use crate::{Plugins, discovery::PluginFile};

const SCAN_PERIOD: Duration = Duration::from_secs(2);
/// The pause after a failed activation, and between two looks at whether a plugin still listens.
const RETRY_PERIOD: Duration = Duration::from_secs(5);

impl Plugins {
    /// Keeps [`Self::available`] and [`Self::all`] up to date. It never returns.
    pub async fn follow(self) {
        // Each plugin has a task of its own, so one that hangs delays no other.
        let mut tasks = BTreeMap::<String, (PluginFile, AbortOnDropHandle<()>)>::new();
        loop {
            let plugins = self.clone();
            if let Ok(found) = spawn_blocking(move || plugins.directories().scan()).await {
                tasks.retain(|name, (file, _)| found.get(name) == Some(&*file));
                self.deactivate(|name| !found.contains_key(name));
                for (name, file) in found {
                    tasks.entry(name).or_insert_with_key(|name| {
                        let task = keep_activated(self.clone(), name.clone(), file.clone());
                        (
                            file,
                            AbortOnDropHandle::new(swarm_loops::spawn("plugin-activation", task)),
                        )
                    });
                }
            }
            sleep(SCAN_PERIOD).await;
        }
    }
}

/// Activates a plugin, and again after it has ceased to listen: one that is killed leaves its file.
/// A plugin that works gets no further requests.
async fn keep_activated(plugins: Plugins, name: String, file: PluginFile) {
    let mut logged = None;
    loop {
        let activated = plugins.activate(&name, &file).await;
        let error = activated.as_ref().err();
        if let Some(error) = error.filter(|_| error != logged.as_ref()) {
            warn!(%error, "cannot activate a plugin; this node gets no tasks that need it");
        }
        logged = error.cloned();
        sleep(RETRY_PERIOD).await;
        if let Ok(activated) = activated
            && activated.endpoint.is_gone().await
        {
            plugins.deactivate(|other| other == name);
        }
    }
}
