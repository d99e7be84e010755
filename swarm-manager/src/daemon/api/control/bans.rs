//! The control service's calls for the swarm's bans.

use swarm_manager_core::control;
use swarm_model::{bans, error::ControlError, types::BanChange};
use swarm_proto::{Wire as _, wire};
use tonic::{Response, Status};

use super::{ControlApi, Items, Reply};
use crate::{
    clock::now,
    daemon::api::{malformed, refuse},
};

pub(super) async fn list(api: &ControlApi) -> Reply<Items<wire::BanShard>> {
    api.list(|store, _| store.bans().cloned().collect::<Vec<_>>())
        .await
}

pub(super) async fn change(api: &ControlApi, request: wire::BanChange) -> Reply<wire::BanOutcome> {
    let change = BanChange::from_wire(request).map_err(malformed)?;
    let (BanChange::Add { ranges, .. } | BanChange::Remove { ranges }) = &change;
    if ranges.len() == 1 {
        let written = api.write(|store, now| control::change_bans(store, &change, now));
        return Ok(Response::new(written.await?.to_wire()));
    }
    let store = api.read(|store, _| Ok(store.clone())).await?; // the clone shares the objects
    let checked = tokio::task::spawn_blocking(move || {
        let (outcome, _) = control::change_bans(&store, &change, now())?;
        Ok::<_, ControlError>((outcome.to_wire(), bans::split(&change)))
    });
    let checked = checked
        .await
        .map_err(|error| Status::internal(error.to_string()))?;
    let (outcome, parts) = checked.map_err(refuse)?;
    for part in parts {
        api.write(|store, now| control::change_bans(store, &part, now))
            .await?;
    }
    Ok(Response::new(outcome))
}
