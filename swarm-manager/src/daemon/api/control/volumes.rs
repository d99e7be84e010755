//! The control service's calls for the homes of volumes.

use swarm_manager_core::control;
use swarm_model::{error::ControlError, requests::VolumeChange, types::Volume};

use super::{Reader, Writer};
use crate::clock::SystemRandom;

impl Reader {
    pub(super) async fn volumes(&self) -> Result<Vec<Volume>, ControlError> {
        self.read(|store| Ok(store.volumes().cloned().collect()))
            .await
    }
}

impl Writer {
    pub(super) async fn change_volume(
        &self,
        name: String,
        change: VolumeChange,
    ) -> Result<Volume, ControlError> {
        self.commit(|store, now| {
            control::change_volume(store, &name, &change, now, &mut SystemRandom)
        })
        .await?;
        self.stored(|store| store.volume(&name).cloned())
    }
}
