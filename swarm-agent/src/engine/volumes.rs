//! [`Volumes`]: the executor's volumes as the Engine API shows them.

use async_trait::async_trait;
use swarm_agent_engine_api::{HostError, Volumes};
use swarm_agent_executor as executor;
use swarm_api::{
    HttpError,
    volume::{NodeVolume, VolumeCreate},
};

use super::LocalHost;
use crate::cluster::membership::failed;

#[async_trait]
impl Volumes for LocalHost {
    async fn volumes(&self) -> Result<Vec<NodeVolume>, HostError> {
        let found = self.executor().volumes().await;
        let found = found.map_err(|error| failed("listing volumes", &error))?;
        Ok(found.into_iter().map(volume).collect())
    }

    async fn create_volume(&self, request: VolumeCreate) -> Result<NodeVolume, HostError> {
        let VolumeCreate {
            name,
            labels,
            driver_opts,
            ..
        } = request;
        let made = self
            .executor()
            .create_volume(&name, &labels, &driver_opts)
            .await;
        made.map(volume).map_err(|error| volume_error(&error))
    }

    async fn remove_volume(&self, name: &str) -> Result<(), HostError> {
        let removed = self.executor().remove_volume(name).await;
        removed.map_err(|error| volume_error(&error))
    }

    fn is_kept(&self, name: &str) -> bool {
        let stamp = self.member.parts().options.volume_disk().stamp(name);
        stamp.map_or(true, |it| it.is_some_and(|it| it.is_kept || it.sealed != 0))
    }
}

fn volume(found: executor::Volume) -> NodeVolume {
    NodeVolume {
        name: found.name,
        mountpoint: found.mountpoint.display().to_string(),
        labels: found.labels,
        options: found.options,
        created_at: found.created_at,
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "every other error has no status of its own"
)]
fn volume_error(error: &executor::Error) -> HostError {
    match error {
        executor::Error::VolumeInUse { .. } | executor::Error::VolumeSealed { .. } => {
            HttpError::new(409, error.to_string()).into()
        }
        executor::Error::InvalidVolumeName { .. } | executor::Error::VolumeOptions { .. } => {
            HttpError::invalid(error.to_string()).into()
        }
        _ => failed("volume", error),
    }
}
