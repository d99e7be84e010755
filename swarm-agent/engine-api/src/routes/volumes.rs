//! `/volumes`: the volumes of this node.

use axum::{
    extract::{Path, Request, State},
    http::StatusCode,
};
use swarm_api::{
    Refusal, filters,
    logs::flag,
    system::events::Event,
    volume::{ANONYMOUS, NodeVolume, Volume, VolumeCreate, VolumeList, VolumesPruned, users},
};

use crate::{
    Api, HostError,
    http::request::{Answer, Query, created, done, json_request, now, ok, random_hex},
    routes::images::parse,
};

pub(crate) async fn list(State(api): State<Api>, query: Query) -> Answer {
    let filters = parse(&query, filters::VOLUMES)?;
    let volumes = api.host.volumes().await?;
    let containers = api.host.containers().await?;
    let in_use = |volume: &NodeVolume| users(&volume.name, &containers).next().is_some();
    let wanted = volumes
        .iter()
        .filter(|volume| filters::volume(&filters, volume, in_use(volume)));
    ok(&VolumeList {
        volumes: wanted.map(Volume::from_volume).collect(),
        warnings: None,
    })
}

async fn find(api: &Api, name: &str) -> Result<Option<NodeVolume>, HostError> {
    let volumes = api.host.volumes().await?;
    Ok(volumes.into_iter().find(|volume| volume.name == name))
}

fn missing(name: &str) -> Refusal {
    Refusal::new(404, format!("get {name}: no such volume"))
}

pub(crate) async fn inspect(State(api): State<Api>, Path(name): Path<String>) -> Answer {
    let found = find(&api, &name).await?;
    let volume = found.ok_or_else(|| missing(&name))?;
    ok(&Volume::from_volume(&volume))
}

pub(crate) async fn create(State(api): State<Api>, request: Request) -> Answer {
    let (_, body) = json_request(request).await?;
    let mut request = VolumeCreate::from_json(&body)?;
    if request.name.is_empty() {
        request.name = random_hex()?;
        request.labels.insert(ANONYMOUS.to_owned(), String::new());
    }
    let is_new = find(&api, &request.name).await?.is_none();
    let volume = api.host.create_volume(request).await?;
    if is_new {
        api.events
            .tell(Event::of_volume("create", &volume.name, now()));
    }
    created(&Volume::from_volume(&volume))
}

pub(crate) async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> Answer {
    match find(&api, &name).await? {
        Some(volume) => remove_volume(&api, &volume).await?,
        None if flag(&query, "force") => {}
        None => return Err(missing(&name).into()),
    }
    done(StatusCode::NO_CONTENT)
}

async fn remove_volume(api: &Api, volume: &NodeVolume) -> Result<(), HostError> {
    api.host.remove_volume(&volume.name).await?;
    api.events
        .tell(Event::of_volume("destroy", &volume.name, now()));
    Ok(())
}

/// Removes volumes that no container has: those without a name, and with the filter `all` the others as well.
pub(crate) async fn prune(State(api): State<Api>, query: Query) -> Answer {
    let filters = parse(&query, filters::PRUNE)?;
    let all = filters
        .values("all")
        .is_some_and(|mut values| values.any(|value| matches!(value, "true" | "1")));
    let containers = api.host.containers().await?;
    let sizes = api.host.disk_usage().await?;
    let mut pruned = VolumesPruned::default();
    for volume in api.host.volumes().await? {
        let wanted = (all || volume.labels.contains_key(ANONYMOUS))
            && users(&volume.name, &containers).next().is_none()
            && filters::prunable(&filters, &volume.labels, volume.created_at, now())?;
        if !wanted {
            continue;
        }
        match remove_volume(&api, &volume).await {
            Ok(()) => {}
            // A container got it in the meantime.
            Err(HostError::Refused(refusal)) if refusal.status() == 409 => continue,
            Err(error) => return Err(error.into()),
        }
        pruned.space_reclaimed += sizes.volumes.get(&volume.name).copied().unwrap_or(0);
        let names = pruned.volumes_deleted.get_or_insert_default();
        names.push(volume.name);
    }
    ok(&pruned)
}
