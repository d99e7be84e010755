//! [`Volumes`]: the executor's volumes as the Engine API shows them.

use std::time::Duration;

use async_trait::async_trait;
use swarm_agent_engine_api::{HostError, Volumes};
use swarm_agent_executor::{self as executor, NewVolume, PluginVolumes};
use swarm_api::{
    HttpError,
    volume::{NodeVolume, VolumeCreate},
};
use swarm_model::types::{ContainerSpec, MountKind, VolumeDriver};
use tokio::time::timeout;

use super::LocalHost;
use crate::{cluster::membership::failed, worker::VolumeRecords};

/// How long the creation of a container waits for the leader to name a volume's home.
const HOME_TIMEOUT: Duration = Duration::from_secs(2);

#[async_trait]
impl Volumes for LocalHost {
    async fn volumes(&self) -> Result<Vec<NodeVolume>, HostError> {
        let found = self.executor().volumes().await;
        let found = found.map_err(|error| failed("listing volumes", &error))?;
        Ok(found.into_iter().map(volume).collect())
    }

    async fn plugin_volumes(&self) -> Result<(Vec<NodeVolume>, Vec<String>), HostError> {
        let Some(plugins) = self.executor().plugin_volumes() else {
            return Ok((Vec::new(), Vec::new()));
        };
        let (found, warnings) = plugins.list().await.map_err(volume_error)?;
        Ok((found.into_iter().map(volume).collect(), warnings))
    }

    async fn volume(&self, name: &str) -> Result<Option<NodeVolume>, HostError> {
        if let Some(local) = self.local_volume(name).await? {
            return Ok(Some(local));
        }
        // `docker inspect` tries every name as a volume's, and gives up at an error.
        let Ok(Some((plugins, plugin))) = self.plugin_of(name).await else {
            return Ok(None);
        };
        let found = plugins.inspect(&plugin, name).await;
        Ok(found.map_err(volume_error)?.map(volume))
    }

    async fn create_volume(&self, request: VolumeCreate) -> Result<(NodeVolume, bool), HostError> {
        let (name, labels, options) = (&request.name, &request.labels, &request.driver_opts);
        let owner = match VolumeDriver::named(&request.driver) {
            VolumeDriver::Local if request.driver.is_empty() => self.plugin_of(name).await?,
            VolumeDriver::Local => None,
            VolumeDriver::Plugin(plugin) => {
                let missing = || HttpError::new(404, format!("plugin {plugin:?} not found"));
                Some((
                    self.executor().plugin_volumes().ok_or_else(missing)?,
                    plugin,
                ))
            }
        };
        let Some((plugins, plugin)) = owner else {
            let is_new = self.local_volume(name).await?.is_none();
            let made = self.executor().create_volume(name, labels, options).await;
            return Ok((volume(made.map_err(volume_error)?), is_new));
        };
        let creating = plugins.create(NewVolume {
            plugin: &plugin,
            name,
            labels,
            options,
            task: None,
        });
        let (made, is_new) = creating.await.map_err(volume_error)?;
        Ok((volume(made), is_new))
    }

    async fn remove_volume(
        &self,
        name: &str,
        force: bool,
    ) -> Result<Option<VolumeDriver>, HostError> {
        if self.local_volume(name).await?.is_some() {
            let removed = self.executor().remove_volume(name).await;
            removed.map_err(volume_error)?;
            return Ok(Some(VolumeDriver::Local));
        }
        let Some((plugins, plugin)) = self.plugin_of(name).await? else {
            return Ok(None);
        };
        // A container can have it only if it is recorded.
        let removed = match plugins.recorded(name) {
            Some(_) => self.executor().remove_volume(name).await,
            None => plugins.remove(&plugin, name).await,
        };
        match removed {
            Err(executor::Error::VolumePlugin { is_absent, .. }) if is_absent && force => {
                plugins.forget(name).map_err(volume_error)?;
            }
            removed => removed.map_err(volume_error)?,
        }
        Ok(Some(VolumeDriver::Plugin(plugin)))
    }

    fn service_of(&self, name: &str) -> Option<String> {
        self.volume_records()?.service_of(name)
    }

    fn is_kept(&self, name: &str) -> bool {
        let stamp = self.member.parts().options.volume_disk().stamp(name);
        stamp.map_or(true, |it| it.is_some_and(|it| it.is_kept || it.sealed != 0))
            || (self.volume_records()).is_some_and(|records| records.has_replica_data(name))
    }
}

impl LocalHost {
    /// The records that the managers have assigned, or before the first session the stored ones.
    fn volume_records(&self) -> Option<VolumeRecords> {
        let sessions = self.member.phase.sessions();
        if sessions.is_some_and(|sessions| sessions.borrow().opened > 0) {
            return Some(self.member.phase.volumes());
        }

        // Either file names the node, and the other may be why it has not started.
        let parts = self.member.parts();
        let node = parts.state.node().ok().flatten().map(|state| state.node_id);
        let node = node.or_else(|| Some(parts.key.peer().ok()?.node_id))?;
        Some(VolumeRecords::stored(
            node,
            &parts.state.assignments().ok()??,
        ))
    }
}

impl LocalHost {
    /// Warns a standalone container of the volumes whose homes are other nodes. One that only reads
    /// a volume that this node lacks is refused, because it would make an empty backup.
    pub(super) async fn check_homes(&self, spec: &ContainerSpec) -> Result<Vec<String>, HostError> {
        let mut warnings = Vec::new();
        for mount in &spec.mounts {
            let name = match &mount.kind {
                MountKind::Volume(it) if it.is_directory() && !it.source.is_empty() => &it.source,
                MountKind::Volume(_) | MountKind::Bind(_) | MountKind::Tmpfs(_) => continue,
            };
            let Some(home) = self.other_home(name).await else {
                continue;
            };
            if mount.read_only && self.volume(name).await?.is_none() {
                let text = format!(
                    "volume {name} is on {home}, and would be empty here: run the container there, or `volume create {name}` first"
                );
                return Err(HttpError::new(409, text).into());
            }
            warnings.push(format!(
                "volume {name} is on {home}: this node's volume of that name has other data"
            ));
        }
        Ok(warnings)
    }

    /// `None` also if no manager replies: standalone containers do not depend on one.
    async fn other_home(&self, name: &str) -> Option<String> {
        let phase = &self.member.phase;
        phase.sessions().filter(|it| it.borrow().open)?;
        let asked = timeout(
            HOME_TIMEOUT,
            phase.leader()?.connect().ok()?.other_home(name),
        )
        .await;
        asked.ok()?.ok().filter(|home| !home.is_empty())
    }

    async fn local_volume(&self, name: &str) -> Result<Option<NodeVolume>, HostError> {
        let mut volumes = self.volumes().await?.into_iter();
        Ok(volumes.find(|volume| volume.name == name))
    }

    /// The plugin that has a volume for which the client has named no driver.
    async fn plugin_of(&self, name: &str) -> Result<Option<(&PluginVolumes, String)>, HostError> {
        let Some(plugins) = self.executor().plugin_volumes() else {
            return Ok(None);
        };
        let found = plugins.plugin_of(name).await;
        Ok(found.map_err(volume_error)?.map(|plugin| (plugins, plugin)))
    }
}

fn volume(found: executor::Volume) -> NodeVolume {
    NodeVolume {
        name: found.name,
        mountpoint: found.mountpoint.display().to_string(),
        labels: found.labels,
        driver: found.driver,
        is_global: found.is_global,
        status: found.status,
        options: found.options,
        created_at: found.created_at,
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "every other error has no status of its own"
)]
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn volume_error(error: executor::Error) -> HostError {
    match error {
        executor::Error::VolumeInUse { .. }
        | executor::Error::VolumeSealed { .. }
        | executor::Error::VolumeOfOtherDriver { .. } => {
            HttpError::new(409, error.to_string()).into()
        }
        executor::Error::VolumePlugin {
            action, is_absent, ..
        } => {
            // Clients take a 404 of the other requests to mean that the volume is gone.
            let is_unknown = is_absent && action == "create";
            HttpError::new(if is_unknown { 404 } else { 500 }, error.to_string()).into()
        }
        executor::Error::InvalidVolumeName { .. } | executor::Error::VolumeOptions { .. } => {
            HttpError::invalid(error.to_string()).into()
        }
        _ => failed("volume", &error),
    }
}
