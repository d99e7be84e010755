//! `/volumes`: the volumes of this node.

use std::sync::Arc;

use axum::{
    extract::{Path, Request, State},
    http::StatusCode,
};
use swarm_api::{
    HttpError, filters,
    logs::flag,
    system::events::Event,
    volume::{ANONYMOUS, NodeVolume, Volume, VolumeCreate, VolumeList, VolumesPruned, users},
};
use swarm_model::labels::{review, table::Kind};

use crate::{
    Containers, HostError, System, Volumes,
    access::{
        Audit::{Changes, Reads},
        Permission::Admin,
        Routes, Subject, audit,
    },
    http::request::{
        HandlerResult, Query, created, empty, json_request, now, ok, parse_filters, random_hex,
    },
    routes::labels,
    state::event_bus::EventBus,
};

#[rustfmt::skip]
pub(super) fn routes() -> Routes {
    Routes::default()
        .get("/volumes", Admin, Reads(Subject::Volume), list)
        .post("/volumes/create", Admin, Changes(Subject::Volume), create)
        .post("/volumes/prune", Admin, Changes(Subject::Volume), prune)
        // The name of a plugin's volume may have slashes.
        .get("/volumes/{*name}", Admin, Reads(Subject::Volume), inspect)
        .delete("/volumes/{*name}", Admin, Changes(Subject::Volume), remove)
}

async fn list(
    State(container_host): State<Arc<dyn Containers>>,
    State(volume_host): State<Arc<dyn Volumes>>,
    query: Query,
) -> HandlerResult {
    let filters = parse_filters(&query, filters::VOLUMES)?;
    let (of_plugins, warnings) = volume_host.plugin_volumes().await?;
    let volumes = [volume_host.volumes().await?, of_plugins].concat();
    let containers = container_host.containers().await?;
    let in_use = |volume: &NodeVolume| {
        users(&volume.name, &containers).next().is_some()
            || volume_host.service_of(&volume.name).is_some()
            || volume_host.is_kept(&volume.name)
    };
    let wanted = volumes
        .iter()
        .filter(|volume| filters::volume(&filters, volume, in_use(volume)));
    ok(&VolumeList {
        volumes: wanted.map(Volume::from_volume).collect(),
        warnings: Some(warnings).filter(|warnings| !warnings.is_empty()),
    })
}

fn missing(name: &str) -> HttpError {
    HttpError::new(404, format!("get {name}: no such volume"))
}

async fn inspect(
    State(volume_host): State<Arc<dyn Volumes>>,
    Path(name): Path<String>,
) -> HandlerResult {
    let found = volume_host.volume(&name).await?;
    let volume = found.ok_or_else(|| missing(&name))?;
    ok(&Volume::from_volume(&volume))
}

async fn create(
    State(volume_host): State<Arc<dyn Volumes>>,
    State(events): State<EventBus>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let mut request = VolumeCreate::from_json(&body)?;
    if request.name.is_empty() {
        request.name = random_hex()?;
        request.labels.insert(ANONYMOUS.to_owned(), String::new());
    }
    audit::named(&request.name);
    review::check_added(Kind::Volume, &request.labels, |_| false).map_err(HttpError::invalid)?;
    let (volume, is_new) = volume_host.create_volume(request).await?;
    if is_new {
        let warnings = review::warnings(Kind::Volume, &volume.labels);
        labels::log(&format!("volume {}", volume.name), &warnings);
        let (name, driver) = (&volume.name, &volume.driver);
        events.publish(Event::of_volume("create", name, driver, now()));
    }
    created(&Volume::from_volume(&volume))
}

async fn remove(
    State(volume_host): State<Arc<dyn Volumes>>,
    State(events): State<EventBus>,
    Path(name): Path<String>,
    query: Query,
) -> HandlerResult {
    audit::named(&name);
    let force = flag(&query, "force");
    if let Some(service) = volume_host.service_of(&name) {
        let text = format!(
            "remove {name}: volume is in use - [service {service}]: remove the service or scale it to 0 first"
        );
        return Err(HttpError::new(409, text).into());
    }
    if !remove_volume(&*volume_host, &events, &name, force).await? && !force {
        return Err(missing(&name).into());
    }
    empty(StatusCode::NO_CONTENT)
}

/// Returns whether there was such a volume.
async fn remove_volume(
    volume_host: &dyn Volumes,
    events: &EventBus,
    name: &str,
    force: bool,
) -> Result<bool, HostError> {
    let removed = volume_host.remove_volume(name, force).await?;
    if let Some(driver) = &removed {
        events.publish(Event::of_volume("destroy", name, driver, now()));
    }
    Ok(removed.is_some())
}

/// Removes volumes that no container has: those without a name, and with the filter `all` the
/// others as well. One with driver options stays, as in Docker: its name would otherwise lead to an
/// empty directory instead of its device. So do those of plugins.
async fn prune(
    State(container_host): State<Arc<dyn Containers>>,
    State(volume_host): State<Arc<dyn Volumes>>,
    State(system): State<Arc<dyn System>>,
    State(events): State<EventBus>,
    query: Query,
) -> HandlerResult {
    let filters = parse_filters(&query, filters::PRUNE)?;
    let all = filters
        .values("all")
        .is_some_and(|mut values| values.any(|value| matches!(value, "true" | "1")));
    let containers = container_host.containers().await?;
    let sizes = system.disk_usage().await?;
    let mut pruned = VolumesPruned::default();
    for volume in volume_host.volumes().await? {
        let wanted = (all || volume.labels.contains_key(ANONYMOUS))
            && volume.driver.makes_directory(&volume.options)
            && users(&volume.name, &containers).next().is_none()
            && filters::prunable(&filters, &volume.labels, volume.created_at, now())?;
        if !wanted || volume_host.is_kept(&volume.name) {
            continue;
        }
        match remove_volume(&*volume_host, &events, &volume.name, false).await {
            Ok(true) => {}
            Ok(false) => continue,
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
