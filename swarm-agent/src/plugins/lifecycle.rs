//! Enables, disables, configures and removes plugins, and restarts those that exit.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use swarm_api::HttpError;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use super::{ManagedPlugins, Supervisor, conflict, failed, store::Stored};

/// How long `enable` waits for the plugin's socket.
const ENABLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the agent's start waits for all plugins. Slower ones keep starting.
const BOOT_TIMEOUT: Duration = Duration::from_secs(10);
/// The bounds of the delay before a restart. A run longer than the second one resets it.
const RESTART_DELAYS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(30));

impl ManagedPlugins {
    pub(crate) async fn enable(
        self: &Arc<Self>,
        id: &str,
        timeout_seconds: u64,
    ) -> Result<(), HttpError> {
        let (mut supervisor, mut plugin) = self.lock(id).await?;
        if plugin.record.enabled {
            let name = &plugin.record.name;
            let text = format!("plugin already enabled: plugin {name} is enabled");
            return Err(conflict(text));
        }
        (plugin.record.enabled, plugin.record.timeout_seconds) = (true, timeout_seconds);
        let enabling = async {
            self.start(&plugin).await?;
            self.until_ready(&plugin).await?;
            self.save(&plugin)
        };
        if let Err(error) = enabling.await {
            self.stop_or_warn(&plugin).await;
            return Err(error);
        }
        *supervisor = Some(self.supervise(plugin));
        Ok(())
    }

    pub(crate) async fn disable(&self, id: &str, force: bool) -> Result<(), HttpError> {
        let (mut supervisor, plugin) = self.lock(id).await?;
        if !plugin.record.enabled {
            let name = &plugin.record.name;
            let text = format!("plugin is already disabled: plugin {name} found but disabled");
            return Err(conflict(text));
        }
        self.check_unused(&plugin, force)?;
        self.check_no_logs(&plugin, force).await?;
        self.switch_off(&mut supervisor, &plugin).await
    }

    pub(crate) async fn set(&self, id: &str, arguments: &[String]) -> Result<(), HttpError> {
        let (_changing, mut plugin) = self.lock(id).await?;
        if plugin.record.enabled {
            let text = "cannot set on an active plugin, disable plugin before setting";
            return Err(conflict(text.to_owned()));
        }
        let changes = plugin.config.changes(arguments)?;
        plugin.record.changes.extend(changes);
        self.save(&plugin)
    }

    pub(crate) async fn remove(&self, id: &str, force: bool) -> Result<(), HttpError> {
        let (mut supervisor, plugin) = self.lock(id).await?;
        let name = &plugin.record.name;
        self.check_unused(&plugin, force)?;
        self.check_no_logs(&plugin, force).await?;
        match (plugin.record.enabled, force) {
            (true, false) => return Err(conflict(format!("plugin {name} is enabled"))),
            (true, true) => self.switch_off(&mut supervisor, &plugin).await?,
            (false, _) => self.stop(&plugin).await?,
        }
        self.store.remove(&plugin).map_err(failed("remove", name))?;
        self.callable.unregister(name);
        self.entries().remove(id);
        Ok(())
    }

    /// Stops the plugins because the host goes down, and returns what has failed. They stay enabled.
    pub(crate) async fn shut_down(&self) -> Vec<String> {
        self.shutting_down.cancel();
        let stopping = self.all().into_iter().map(|plugin| async move {
            let (mut supervisor, plugin) = self.lock(plugin.id.as_str()).await.ok()?;
            *supervisor = None;
            self.stop(&plugin).await.err().map(|it| it.to_string())
        });
        join_all(stopping).await.into_iter().flatten().collect()
    }

    /// Starts the enabled plugins that do not run, and ends what runs of the others.
    pub(super) async fn follow_records(self: &Arc<Self>) {
        let resuming = self.all().into_iter().map(|plugin| {
            let plugins = Arc::clone(self);
            tokio::spawn(async move { plugins.resume_one(plugin.id.as_str()).await })
        });
        if timeout(BOOT_TIMEOUT, join_all(resuming)).await.is_err() {
            warn!("a plugin is not ready yet; continuing without it");
        }
    }

    async fn resume_one(self: &Arc<Self>, id: &str) {
        let Ok((mut supervisor, plugin)) = self.lock(id).await else {
            return;
        };
        if !plugin.record.enabled {
            return self.stop_or_warn(&plugin).await;
        }
        let started = match self.runner.is_running(&plugin.id).await {
            Ok(true) => Ok(()),
            Ok(false) => self.start(&plugin).await,
            Err(error) => Err(failed("find", &plugin.record.name)(error)),
        };
        *supervisor = Some(self.supervise(plugin.clone()));
        drop(supervisor);
        let ready = match started {
            Ok(()) => self.until_ready(&plugin).await,
            Err(error) => Err(error),
        };
        if let Err(error) = ready {
            warn!("{error}");
        }
    }

    /// An enabled plugin does not change, so the task can keep its copy.
    fn supervise(self: &Arc<Self>, plugin: Stored) -> AbortOnDropHandle<()> {
        let plugins = Arc::clone(self);
        AbortOnDropHandle::new(swarm_loops::spawn("plugin-supervisor", async move {
            let (name, mut delay) = (&plugin.record.name, Duration::ZERO);
            loop {
                let began = Instant::now();
                let code = plugins.runner.wait(&plugin.id).await;
                delay = restart_delay(delay, began.elapsed());
                sleep(delay).await;
                let Ok((supervisor, _)) = plugins.lock(plugin.id.as_str()).await else {
                    return;
                };
                // An abort takes effect only where the task next has to wait.
                let current = supervisor.as_ref().map(|it| it.abort_handle().id());
                if current != Some(tokio::task::id()) {
                    return;
                }
                let log = plugin.log();
                warn!(finding = "retry", plugin = %name, ?code, log = %log.display(), "restarting a plugin that has exited");
                if let Err(error) = plugins.start(&plugin).await {
                    warn!("{error}");
                }
            }
        }))
    }

    async fn start(&self, plugin: &Stored) -> Result<(), HttpError> {
        let name = &plugin.record.name;
        if self.shutting_down.is_cancelled() {
            return Err(failed("start", name)("this node was shut down"));
        }
        let process = plugin.process()?;
        info!(plugin = %name, "starting a plugin");
        let started = self.runner.start(&plugin.id, &process).await;
        started.map_err(failed("start", name))
    }

    async fn until_ready(&self, plugin: &Stored) -> Result<(), HttpError> {
        let (id, socket) = (&plugin.id, &plugin.config.interface.socket);
        let reason = tokio::select! {
            () = self.runner.until_listening(id, socket) => return Ok(()),
            code = self.runner.wait(id) => match code {
                Some(code) => format!("it has exited with the code {code}"),
                None => String::from("it has exited"),
            },
            () = sleep(ENABLE_TIMEOUT) => {
                format!("it does not listen on {socket} after {ENABLE_TIMEOUT:?}")
            }
        };
        let reason = format!("{reason}; its output is in {}", plugin.log().display());
        Err(failed("start", &plugin.record.name)(reason))
    }

    /// After a failure the plugin is still enabled, and its supervisor restarts it.
    async fn switch_off(
        &self,
        supervisor: &mut Supervisor,
        plugin: &Stored,
    ) -> Result<(), HttpError> {
        let mut disabled = plugin.clone();
        disabled.record.enabled = false;
        // First, so that nothing new begins to use it.
        self.register(&disabled);
        let stopped = self.stop(plugin).await;
        let saved = stopped.and_then(|()| self.save(&disabled));
        match saved {
            Ok(()) => *supervisor = None,
            Err(_) => self.register(plugin),
        }
        saved
    }

    async fn stop(&self, plugin: &Stored) -> Result<(), HttpError> {
        let stopped = self.runner.stop(&plugin.id, &plugin.directory).await;
        stopped.map_err(failed("stop", &plugin.record.name))
    }

    async fn stop_or_warn(&self, plugin: &Stored) {
        if let Err(error) = self.stop(plugin).await {
            warn!("{error}");
        }
    }

    fn check_unused(&self, plugin: &Stored, force: bool) -> Result<(), HttpError> {
        let name = &plugin.record.name;
        let networks = self.networks.networks_of(name).join(", ");
        if !force && !networks.is_empty() {
            return Err(conflict(format!(
                "plugin {name} is in use by these networks: {networks}"
            )));
        }
        let volumes = self.executor.volumes_of_plugin(name).join(", ");
        if force || volumes.is_empty() {
            return Ok(());
        }
        Err(conflict(format!(
            "plugin {name} is in use by these volumes: {volumes}"
        )))
    }
}

fn restart_delay(last: Duration, ran_for: Duration) -> Duration {
    let (least, most) = RESTART_DELAYS;
    if ran_for > most {
        return least;
    }
    (last * 2).clamp(least, most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_of_a_plugin_back_off_until_it_has_run_for_a_while() {
        for (last, ran_for, next) in [
            (0, 0, 100),
            (100, 1000, 200),
            (20_000, 0, 30_000),
            (30_000, 31_000, 100),
        ] {
            let [last, ran_for, next] = [last, ran_for, next].map(Duration::from_millis);
            assert_eq!(restart_delay(last, ran_for), next);
        }
    }
}
