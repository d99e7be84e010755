//! A fake of [`Volumes`].

use async_trait::async_trait;
use swarm_agent_engine_api::Volumes;
use swarm_api::volume::{NodeVolume, VolumeCreate};
use swarm_model::{time::Timestamp, types::VolumeDriver};

use super::{FakeHost, Result};

#[async_trait]
impl Volumes for FakeHost {
    async fn volumes(&self) -> Result<Vec<NodeVolume>> {
        Ok(self.0.lock().volumes.clone())
    }

    async fn plugin_volumes(&self) -> Result<(Vec<NodeVolume>, Vec<String>)> {
        Ok((Vec::new(), Vec::new()))
    }

    async fn volume(&self, name: &str) -> Result<Option<NodeVolume>> {
        Ok(self.volumes().await?.into_iter().find(|it| it.name == name))
    }

    async fn create_volume(&self, request: VolumeCreate) -> Result<(NodeVolume, bool)> {
        if let Some(volume) = self.volume(&request.name).await? {
            return Ok((volume, false));
        }
        let volume = NodeVolume {
            mountpoint: format!("/var/lib/swarm/volumes/{}/_data", request.name),
            name: request.name,
            labels: request.labels,
            options: request.driver_opts,
            created_at: Timestamp(1_795_359_157_000_000_000),
            ..NodeVolume::default()
        };
        self.0.lock().volumes.push(volume.clone());
        Ok((volume, true))
    }

    async fn remove_volume(&self, name: &str, _force: bool) -> Result<Option<VolumeDriver>> {
        let found = self.volume(name).await?;
        self.0.lock().volumes.retain(|volume| volume.name != name);
        Ok(found.map(|volume| volume.driver))
    }

    fn service_of(&self, name: &str) -> Option<String> {
        name.strip_prefix("home-of-").map(str::to_owned)
    }

    fn is_kept(&self, _name: &str) -> bool {
        false
    }
}
