//! A fake of [`Volumes`].

use async_trait::async_trait;
use swarm_agent_engine_api::Volumes;
use swarm_api::volume::{NodeVolume, VolumeCreate};
use swarm_core::time::Timestamp;

use super::{FakeHost, Result};

#[async_trait]
impl Volumes for FakeHost {
    async fn volumes(&self) -> Result<Vec<NodeVolume>> {
        Ok(self.0.lock().volumes.clone())
    }

    async fn create_volume(&self, request: VolumeCreate) -> Result<NodeVolume> {
        let volume = NodeVolume {
            mountpoint: format!("/var/lib/swarm/volumes/{}/_data", request.name),
            name: request.name,
            labels: request.labels,
            options: request.driver_opts,
            created_at: Timestamp(1_795_359_157_000_000_000),
        };
        self.0.lock().volumes.push(volume.clone());
        Ok(volume)
    }

    async fn remove_volume(&self, name: &str) -> Result<()> {
        self.0.lock().volumes.retain(|volume| volume.name != name);
        Ok(())
    }

    fn is_kept(&self, _name: &str) -> bool {
        false
    }
}
