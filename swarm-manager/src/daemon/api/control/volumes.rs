//! The control service's calls for the homes of volumes.

use swarm_manager_core::control;
use swarm_proto::{convert::required, wire};

use super::{ControlApi, Items, Reply};
use crate::{clock::SystemRandom, daemon::api::malformed};

pub(super) async fn list(api: &ControlApi) -> Reply<Items<wire::Volume>> {
    api.list(|store, _| store.volumes().cloned().collect::<Vec<_>>())
        .await
}

pub(super) async fn change(
    api: &ControlApi,
    request: wire::ChangeVolumeRequest,
) -> Reply<wire::Volume> {
    let wire::ChangeVolumeRequest { name, change } = request;
    let change = required(change, "change").map_err(malformed)?;
    api.write(|store, now| {
        control::change_volume(store, &name, &change, now, &mut SystemRandom).map(|txn| ((), txn))
    })
    .await?;
    api.stored(|store| store.volume(&name).cloned())
}
