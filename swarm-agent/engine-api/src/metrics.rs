//! The metrics of this node, and on a manager of the cluster. Prometheus scrapes them at a TCP
//! address of their own, because access to the Engine API is equivalent to root.

use std::{
    collections::BTreeMap,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Router,
    extract::State,
    http::{StatusCode, header},
    response::IntoResponse,
    routing::get,
};
use futures::future::OptionFuture;
use swarm_api::{
    container::{Container, ContainerState},
    swarm::service::ServiceStatus,
    system::{
        facts::Membership,
        metrics::{CONTENT_TYPE, Kind, Metrics},
    },
};
use swarm_model::{
    requests::{Problem, ProblemKind, ServiceSelection, TaskScope},
    time::Timestamp,
    types::{FileKind, Service, ServiceMode, Volume},
};
use tokio::{net::TcpListener, sync::Mutex};

use crate::http::request::now;
use crate::{
    Api, HostError,
    http::error::ApiError,
    routes::{current_problems, service_statuses, system::from_containerd},
};

/// The label by which Docker's containers name their service.
const SERVICE_LABEL: &str = "com.docker.swarm.service.name";

/// How long scrapes share one result: any client that reaches the address could otherwise keep the
/// node busy.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// The last metrics, and when they were collected.
type Last = Arc<Mutex<Option<(Instant, String)>>>;

/// Serves `/metrics`, and `/mesh` for load balancers, until dropped.
pub async fn serve_metrics(listener: TcpListener, api: Api) -> io::Result<()> {
    let router = Router::new()
        .route("/metrics", get(scrape))
        .route("/mesh", get(mesh))
        .with_state((api, Last::default()));
    axum::serve(listener, router).await
}

async fn mesh(State((api, _)): State<(Api, Last)>) -> impl IntoResponse {
    match api.swarm.check_mesh() {
        Ok(()) => (StatusCode::OK, "OK\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
    }
}

async fn scrape(State((api, last)): State<(Api, Last)>) -> impl IntoResponse {
    let mut last = last.lock().await;
    let cached = last.as_ref().filter(|(made, _)| made.elapsed() < CACHE_TTL);
    let text = if let Some((_, text)) = cached {
        text.clone()
    } else {
        let text = collect(&api).await;
        *last = Some((Instant::now(), text.clone()));
        text
    };
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], text)
}

/// All metrics that can be collected. A part that cannot is left out and named.
async fn collect(api: &Api) -> String {
    let mut metrics = Metrics::default();
    let facts = api.system.facts().await;
    metrics.add_host(&facts);
    api.events.add_metrics(&mut metrics);
    let membership = api.swarm.membership().await;
    let mut parts = vec![
        (
            "containers",
            is_added(&from_containerd(&facts, containers(api, &mut metrics)).await),
        ),
        (
            "node",
            is_added(&api.system.collect_metrics(&mut metrics).await),
        ),
    ];
    parts.extend(add_swarm(api, &membership, &mut metrics).await);
    metrics.add(
        Kind::Gauge,
        "swarm_measured",
        "Whether this group of metrics could be collected",
        parts
            .into_iter()
            .map(|(part, added)| ([("part", part.to_owned())], u32::from(added))),
    );
    metrics.to_string()
}

fn is_added<E: core::fmt::Debug>(added: &Result<(), E>) -> bool {
    if let Err(error) = added {
        tracing::debug!(?error, "cannot collect metrics");
    }
    added.is_ok()
}

/// Adds this node's role, and on a manager the swarm. Returns whether each part was collected.
/// Without a quorum each request takes seconds, and in sequence they would outlast the scrape.
async fn add_swarm(
    api: &Api,
    membership: &Membership,
    metrics: &mut Metrics,
) -> Vec<(&'static str, bool)> {
    let is_serving = membership.control_available;
    let is_manager = is_serving || membership.manager;
    let (swarm, objects, findings) = tokio::join!(
        OptionFuture::from(is_serving.then(|| api.control.cluster())),
        OptionFuture::from(is_serving.then_some(cluster(api, membership, metrics))),
        OptionFuture::from(is_manager.then(|| current_problems(api))),
    );
    let swarm_id = swarm.and_then(Result::ok).map(|swarm| swarm.id.to_string());
    add_node(membership, swarm_id.unwrap_or_default(), metrics);
    let problems = findings.map(|found| {
        found.map(|it| {
            add_problems(&it.problems, metrics);
            add_backup(it.last_backup, metrics);
        })
    });
    let objects = objects.map(|added| ("cluster", is_added(&added)));
    let problems = problems.map(|added| ("problems", is_added(&added)));
    objects.into_iter().chain(problems).collect()
}

/// Every known kind has its series, so that their absence means a failed scrape. A newer leader may
/// list further kinds.
fn add_problems(problems: &[Problem], metrics: &mut Metrics) {
    let mut counts = BTreeMap::new();
    for kind in ProblemKind::ALL {
        counts.extend([false, true].map(|is_error| ((kind.name(), is_error), 0_u64)));
    }
    for problem in problems {
        let series = (problem.kind.as_str(), problem.is_error);
        *counts.entry(series).or_default() += 1;
    }
    metrics.add(
        Kind::Gauge,
        "swarm_problems",
        "Problems that `swarm-manager status` lists",
        counts.into_iter().map(|((kind, is_error), count)| {
            let severity = if is_error { "error" } else { "warning" };
            let labels = [("kind", kind), ("severity", severity)];
            (labels.map(|(name, value)| (name, value.to_owned())), count)
        }),
    );
}

fn add_backup(last: Option<Timestamp>, metrics: &mut Metrics) {
    if let Some(last) = last.filter(|it| !it.is_zero()) {
        let help = "Time since the start of the last complete off-site backup";
        metrics.one(
            Kind::Gauge,
            "swarm_backup_age_seconds",
            help,
            now().since(last).as_secs(),
        );
    }
}

fn add_standbys(volumes: &[Volume], metrics: &mut Metrics) {
    let ages = volumes.iter().filter_map(|volume| {
        let age = now().since(volume.standby.as_ref()?.copy.as_ref()?.frozen_at);
        Some(([("volume", volume.name.clone())], age.as_secs()))
    });
    let help = "Time since the freeze of a volume's standby copy";
    metrics.add(Kind::Gauge, "swarm_volume_standby_age_seconds", help, ages);
}

fn add_node(membership: &Membership, swarm_id: String, metrics: &mut Metrics) {
    metrics.one(
        Kind::Gauge,
        "swarm_node_manager",
        "Whether this node is a manager",
        u32::from(membership.manager),
    );
    if membership.node_id.is_empty() {
        return;
    }
    let labels = [
        ("node_id", membership.node_id.to_string()),
        ("swarm_id", swarm_id),
    ];
    metrics.add(
        Kind::Gauge,
        "swarm_node_info",
        "The node and its swarm",
        [(labels, 1_u32)],
    );
}

/// The containers of this node, and what those of tasks use.
async fn containers(api: &Api, metrics: &mut Metrics) -> Result<(), HostError> {
    let containers = api.containers.containers().await?;
    metrics.add_containers(&containers);
    let mut used = Vec::new();
    for container in &containers {
        if matches!(container.state, ContainerState::Running { .. }) {
            // It may have ended meanwhile.
            if let Ok(usage) = api.containers.container_stats(&container.id).await {
                used.push((labels(container), usage));
            }
        }
    }
    metrics.add(
        Kind::Counter,
        "swarm_task_cpu_seconds_total",
        "CPU time that the task has used",
        used.iter().map(|(labels, usage)| {
            let nanos = usage.cpu.cpu_usage.total_usage;
            let seconds = Duration::from_nanos(nanos).as_secs_f64();
            (labels.clone(), seconds)
        }),
    );
    metrics.add(
        Kind::Gauge,
        "swarm_task_memory_bytes",
        "Memory that the task uses, without the inactive page cache",
        used.iter().map(|(labels, usage)| {
            let files = ["total_inactive_file", "inactive_file"];
            let files = files.iter().find_map(|name| usage.memory.stats.get(*name));
            let droppable = files.copied().unwrap_or_default();
            (labels.clone(), usage.memory.usage.saturating_sub(droppable))
        }),
    );
    metrics.add(
        Kind::Gauge,
        "swarm_task_processes",
        "Processes and threads of the task",
        used.iter()
            .map(|(labels, usage)| (labels.clone(), usage.pids.current)),
    );
    let dropped = containers
        .iter()
        .map(|it| (it, api.containers.dropped_log_lines(&it.id)));
    let dropped = dropped.filter(|(container, lines)| container.is_running() || *lines > 0);
    metrics.add(
        Kind::Counter,
        "swarm_task_log_lines_dropped_total",
        "Lines that the task's log driver has not delivered",
        dropped.map(|(container, lines)| (labels(container), lines)),
    );
    Ok(())
}

fn labels(container: &Container) -> [(&'static str, String); 2] {
    let service = container.labels.get(SERVICE_LABEL);
    [
        ("service", service.cloned().unwrap_or_default()),
        ("task", container.name.clone()),
    ]
}

/// The objects of the cluster, as every manager knows them.
async fn cluster(
    api: &Api,
    membership: &Membership,
    metrics: &mut Metrics,
) -> Result<(), ApiError> {
    // The alert for a missing leader needs this metric when the request fails for lack of one.
    let nodes = api.control.nodes().await;
    let own = (nodes.iter().flatten()).find(|node| node.id == membership.node_id);
    let leads = own.is_some_and(|node| node.manager.as_ref().is_some_and(|found| found.leader));
    metrics.one(
        Kind::Gauge,
        "swarm_manager_leader",
        "Whether this manager is the leader",
        u32::from(leads),
    );
    metrics.add_states(&nodes?, &api.control.tasks(TaskScope::All).await?);
    add_standbys(&api.control.volumes().await?, metrics);
    let services = api.control.services(ServiceSelection::ALL).await?;
    for (name, help, count) in [
        ("services", "services", services.len()),
        ("networks", "networks", api.control.networks().await?.len()),
        (
            "secrets",
            "secrets",
            api.control.files(FileKind::Secret).await?.len(),
        ),
        (
            "configs",
            "configs",
            api.control.files(FileKind::Config).await?.len(),
        ),
    ] {
        metrics.one(
            Kind::Gauge,
            &format!("swarm_manager_{name}_total"),
            &format!("The number of {help}"),
            count,
        );
    }
    let counts = service_statuses(api).await?;
    let count = |service: &Service| counts.get(&service.id).copied().unwrap_or_default();
    add_services(&services, count, metrics);
    Ok(())
}

fn add_services(
    services: &[Service],
    count: impl Fn(&Service) -> ServiceStatus,
    metrics: &mut Metrics,
) {
    let name = |service: &Service| [("service", service.spec.annotations.name.clone())];
    metrics.add(
        Kind::Gauge,
        "swarm_service_tasks_running",
        "Tasks of the service that run",
        services
            .iter()
            .map(|it| (name(it), count(it).running_tasks)),
    );
    metrics.add(
        Kind::Gauge,
        "swarm_service_tasks_desired",
        "Tasks of the service that should run",
        services.iter().map(|it| (name(it), desired(it, count(it)))),
    );
    metrics.add(
        Kind::Gauge,
        "swarm_cron_last_success_timestamp_seconds",
        "When a run of the cron job has last succeeded, or 0",
        services.iter().filter_map(|service| {
            let time = service.cron.as_ref()?.last_success.unwrap_or_default();
            Some((name(service), time.since(Timestamp(0)).as_secs()))
        }),
    );
}

/// The tasks that should run now. Docker's count for a job or a one-shot service stays the same
/// when it has completed.
fn desired(service: &Service, count: ServiceStatus) -> u64 {
    if (service.cron.as_ref()).is_some_and(|cron| cron.running().is_none()) {
        return 0;
    }
    match service.spec.mode {
        ServiceMode::ReplicatedJob {
            total_completions, ..
        } => (count.desired_tasks).min(total_completions.saturating_sub(count.completed_tasks)),
        ServiceMode::Replicated { .. } => count.desired_tasks.saturating_sub(count.completed_tasks),
        ServiceMode::Global | ServiceMode::GlobalJob => count.desired_tasks,
    }
}
