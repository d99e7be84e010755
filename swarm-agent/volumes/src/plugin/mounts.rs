//! Plugins count mounts, and keep a volume attached until the last one has ended. So every `Mount`
//! has a lease, which is on the disk before the call and until its `Unmount` has a reply.
//!
//! A volume's outstanding `Unmount`s precede its next `Mount`. After a reboot, a plugin that only
//! counts would otherwise take the volume from the new container.

use std::time::Duration;

use futures::future::join_all;
use swarm_agent_plugin::{Error as CallError, Kind};
use swarm_executor_base::sys::random::random_hex;
use swarm_executor_base::{ContainerId, Error};
use swarm_model::backoff::Backoff;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{sleep, sleep_until, timeout};

use super::protocol::{Driver, is_refusal};
use super::records::Lease;
use super::{PluginVolumes, Source, error_of, failure, lookup};

/// How long a start waits for a plugin that is not up, as dockerd does. After a boot it may come
/// later than the agent.
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the end of a container waits for `Unmount`, which then goes on by itself.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));

/// Holds mounts for a copy of a container's files, until it is dropped.
#[derive(Debug)]
pub struct Holder {
    name: String,
    volumes: PluginVolumes,
    runtime: Handle,
}

impl Holder {
    /// For [`PluginVolumes::mount`].
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let (volumes, name) = (self.volumes.clone(), std::mem::take(&mut self.name));
        (self.runtime).spawn(async move { volumes.release(&name).await });
    }
}

impl PluginVolumes {
    /// A holder that the runs of the container do not affect.
    pub fn holder(&self, id: &ContainerId) -> Result<Holder, Error> {
        Ok(Holder {
            name: format!("{id}/{}", random_hex()?),
            volumes: self.clone(),
            runtime: Handle::current(),
        })
    }

    /// Has a plugin mount a volume. The holder must be [released](Self::release) in the end, also
    /// after a failure, and if this future is dropped.
    pub async fn mount(&self, holder: &str, plugin: &str, name: &str) -> Result<Source, Error> {
        let failed = failure("mount", name);
        let found = (self.0.plugins).wait_for(plugin, Kind::Volume, PLUGIN_TIMEOUT);
        let driver = Driver(found.await.map_err(lookup("mount", name, plugin))?);
        let alone = self.lock("mount", name).await?;
        self.unmount_released(name).await.map_err(&failed)?;
        driver.get(name).await.map_err(&failed)?;
        let id = [random_hex()?, random_hex()?].concat();
        let lease = Lease {
            plugin: driver.name().to_owned(),
            volume: name.to_owned(),
            holder: holder.to_owned(),
            is_released: false,
            is_in_flight: true,
        };
        let records = &self.0.records;
        records.change(|stored| drop(stored.mounts.insert(id.clone(), lease.clone())))?;
        let volumes = self.clone();
        // The call runs to its end, so that its `Unmount` cannot overtake it.
        let mounting = tokio::spawn(async move {
            let mounted = driver.mount(&lease.volume, &id).await;
            if (mounted.as_ref()).is_err_and(|error| error.is_absent() || is_refusal(error)) {
                volumes.end_lease(&id);
            } else {
                volumes.0.records.note(|stored| {
                    if let Some(lease) = stored.mounts.get_mut(&id) {
                        lease.is_in_flight = false;
                    }
                });
            }
            drop(alone);
            mounted
        });
        let ended = mounting.await;
        let mounted = ended.map_err(|error| error_of("mount", name, error))?;
        let path = mounted.map_err(&failed)?;
        self.open_source(plugin, name, &path).await
    }

    /// Ends the mounts of a holder. Waits for a short time, and not for a plugin that is late
    /// already.
    pub async fn release(&self, holder: &str) {
        let is_due = |lease: &Lease| lease.holder == holder && !lease.is_released;
        let attempts = self.begin_unmounts(is_due).into_iter();
        let waits = attempts.map(|(plugin, first_attempt)| async move {
            let is_slow = self.0.slow.lock().contains(&plugin);
            if !is_slow && timeout(RELEASE_TIMEOUT, first_attempt).await.is_err() {
                self.0.slow.lock().insert(plugin);
            }
        });
        join_all(waits).await;
    }

    /// The containers for which something is mounted.
    pub fn containers(&self) -> Vec<ContainerId> {
        let leases = self.0.records.leases(|_| true).into_values();
        let ids = leases.filter_map(|it| ContainerId::new(it.holder.split('/').next()?).ok());
        ids.collect()
    }

    /// Ends all that an earlier agent has mounted, except for the containers that still run.
    pub fn release_leftovers(&self, runs: impl Fn(&str) -> bool) {
        self.begin_unmounts(|lease| lease.is_released || !runs(&lease.holder));
    }

    /// Returns the plugin of each lease, and what resolves at the end of its first attempt.
    fn begin_unmounts(
        &self,
        is_due: impl Fn(&Lease) -> bool,
    ) -> Vec<(String, oneshot::Receiver<()>)> {
        let due = self.0.records.leases(is_due);
        if !due.is_empty() {
            self.0.records.note(|stored| {
                for (id, lease) in &mut stored.mounts {
                    lease.is_released |= due.contains_key(id);
                }
            });
        }
        let begin = |lease: Lease| {
            let (attempting, attempted) = oneshot::channel();
            tokio::spawn(self.clone().unmount_until_done(lease.volume, attempting));
            (lease.plugin, attempted)
        };
        due.into_values().map(begin).collect()
    }

    async fn unmount_until_done(self, name: String, first_attempt: oneshot::Sender<()>) {
        let (mut first_attempt, mut pauses) = (Some(first_attempt), RETRY);
        loop {
            let alone = self.0.locks.lock(&name).await;
            let Err(error) = self.unmount_released(&name).await else {
                return;
            };
            drop(alone);
            if first_attempt.take().is_some() {
                tracing::warn!(volume = name, %error, "cannot unmount a volume; trying again until its plugin replies");
            }
            sleep(pauses.pause()).await;
        }
    }

    /// Sends the outstanding `Unmount`s of a volume whose lock the caller holds.
    pub(super) async fn unmount_released(&self, name: &str) -> Result<(), CallError> {
        let is_due = |lease: &Lease| lease.volume == name && lease.is_released;
        for (id, lease) in self.0.records.leases(is_due) {
            // A second `Unmount` is no remedy: it would throw off a plugin that only counts.
            if lease.is_in_flight {
                sleep_until(self.0.opened + self.0.plugins.orphaned_call_timeout()).await;
            }
            let driver = Driver(self.0.plugins.get(&lease.plugin, Kind::Volume).await?);
            // dockerd asks first, too. Whatever the reply is, the mount must end.
            match driver.get(name).await {
                Ok(_) | Err(CallError::Failed { .. } | CallError::InvalidReply { .. }) => {}
                Err(error) => return Err(error),
            }
            match driver.unmount(name, &id).await {
                // A plugin that has restarted may not know the ID.
                Err(error @ (CallError::Failed { .. } | CallError::InvalidReply { .. })) => {
                    tracing::warn!(volume = name, %error, "cannot unmount a volume; its plugin may keep it mounted");
                }
                unmounted => unmounted?,
            }
            self.end_lease(&id);
            self.0.slow.lock().remove(&lease.plugin);
        }
        Ok(())
    }

    fn end_lease(&self, id: &str) {
        let records = &self.0.records;
        records.note(|stored| drop(stored.mounts.remove(id)));
    }
}
