//! The control service's calls for services.

use std::time::{Duration, Instant};

use swarm_manager_core::{control, dry_run};
use swarm_manager_replica::check_compatibility;
use swarm_model::{
    id::ServiceId,
    requests::Deployment,
    store::Store,
    types::{Service, ServiceSpec, Version},
};
use swarm_proto::{Wire as _, client::ServiceCounts, convert::required, wire};
use tonic::{Response, Status};

use super::{ControlApi, Items, Reply};
use crate::{
    clock::{SystemRandom, now},
    daemon::api::{malformed, refuse},
};

/// How long a plan follows rollouts. Its caller waits for ten seconds.
const PLAN_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn list(api: &ControlApi) -> Reply<Items<wire::Service>> {
    api.list(|store, _| store.services().cloned().collect::<Vec<Service>>())
        .await
}

pub(super) async fn list_statuses(api: &ControlApi) -> Reply<Items<wire::ServiceStatus>> {
    api.list(|store, _| {
        let services = store.services();
        services.map(|service| counts(store, service)).collect()
    })
    .await
}

pub(super) async fn get(api: &ControlApi, request: wire::Reference) -> Reply<wire::Service> {
    let reference = request.text;
    let service: Service = api
        .read(|store, _| swarm_model::requests::find_service(store, &reference).cloned())
        .await?;
    Ok(Response::new(service.to_wire()))
}

pub(super) async fn create(
    api: &ControlApi,
    request: wire::CreateServiceRequest,
) -> Reply<wire::Service> {
    let spec: ServiceSpec = required(request.spec, "spec").map_err(malformed)?;
    let id = api
        .write(|store, now| control::create_service(store, spec.clone(), now, &mut SystemRandom))
        .await?;
    api.stored(|store| store.service(&id).cloned())
}

pub(super) async fn preview(
    api: &ControlApi,
    request: wire::CreateServiceRequest,
) -> Reply<wire::ServicePreview> {
    let spec: ServiceSpec = required(request.spec, "spec").map_err(malformed)?;
    let preview = on_copy(api, |store| {
        dry_run::preview_service(store, spec, now(), &mut SystemRandom)
    });
    Ok(Response::new(preview.await?.map_err(refuse)?.to_wire()))
}

pub(super) async fn plan(
    api: &ControlApi,
    request: wire::Deployment,
) -> Reply<wire::DeploymentPlan> {
    let deployment = Deployment::from_wire(request).map_err(malformed)?;
    let (author, began) = (api.author.clone(), Instant::now());
    let plan = on_copy(api, move |store| {
        let manager = dry_run::Manager {
            author: &author,
            now: now(),
            check_write: &check_compatibility,
            is_late: &|| began.elapsed() > PLAN_TIMEOUT,
        };
        dry_run::plan_deployment(store, &deployment, manager, &mut SystemRandom)
    });
    Ok(Response::new(plan.await?.to_wire()))
}

/// Runs a dry run without the store's lock, so that it delays no write.
async fn on_copy<T: Send + 'static>(
    api: &ControlApi,
    run: impl FnOnce(&Store) -> T + Send + 'static,
) -> Result<T, Status> {
    let store = api.read(|store, _| Ok(store.clone())).await?;
    let done = tokio::task::spawn_blocking(move || run(&store)).await;
    done.map_err(|error| Status::internal(error.to_string()))
}

pub(super) async fn update(
    api: &ControlApi,
    request: wire::UpdateServiceRequest,
) -> Reply<wire::Service> {
    let id = ServiceId::from_wire(request.id).map_err(malformed)?;
    let spec: ServiceSpec = required(request.spec, "spec").map_err(malformed)?;
    let (version, rollback) = (Version(request.version), request.rollback);
    api.write(|store, now| {
        control::update_service(
            store,
            &id,
            version,
            spec.clone(),
            rollback,
            &api.author,
            now,
        )
        .map(|txn| ((), txn))
    })
    .await?;
    api.stored(|store| store.service(&id).cloned())
}

pub(super) async fn wake(api: &ControlApi, request: wire::Reference) -> Reply<wire::Empty> {
    api.write(|store, now| {
        let service = swarm_model::requests::find_service(store, &request.text)?;
        Ok(((), control::wake_service(service, now)))
    })
    .await?;
    Ok(Response::new(wire::Empty {}))
}

pub(super) async fn remove(api: &ControlApi, request: wire::Reference) -> Reply<wire::Empty> {
    let reference = request.text;
    api.write(|store, now| {
        let id = swarm_model::requests::find_service(store, &reference)?
            .id
            .clone();
        control::remove_service(store, &id, now).map(|txn| ((), txn))
    })
    .await?;
    Ok(Response::new(wire::Empty {}))
}

pub(super) async fn rebalance(
    api: &ControlApi,
    request: wire::RebalanceRequest,
) -> Reply<wire::RebalancePlan> {
    let plan = api
        .read(|store, _| control::preview_rebalance(store, &request.services, now()))
        .await?;
    if !request.dry_run {
        let mut ids = plan.requested();
        while !ids.is_empty() {
            let taken = api
                .write(|store, now| control::request_rebalance(store, &ids, now))
                .await?;
            ids.drain(..taken);
        }
    }
    Ok(Response::new(plan.to_wire()))
}

/// The task counts that `service ls` shows.
fn counts(store: &Store, service: &Service) -> ServiceCounts {
    let counts = control::task_counts(store, service, now());
    ServiceCounts {
        service: service.id.clone(),
        running: counts.running,
        desired: counts.desired,
        completed: counts.completed,
    }
}
