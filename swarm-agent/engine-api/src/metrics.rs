//! The metrics of this node, and on a manager of the cluster. Prometheus scrapes them at a TCP
//! address of their own, because access to the Engine API is equivalent to root.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{Router, extract::State, http::header, response::IntoResponse, routing::get};
use swarm_api::{
    container::{Container, ContainerState},
    system::{
        facts::Membership,
        metrics::{CONTENT_TYPE, Kind, Metrics},
    },
};
use swarm_model::types::FileKind;
use tokio::{net::TcpListener, sync::Mutex};

use crate::{Api, HostError, TaskScope, http::error::ApiError};

/// The label by which Docker's containers name their service.
const SERVICE_LABEL: &str = "com.docker.swarm.service.name";

/// How long scrapes share one result: any client that reaches the address could otherwise keep the
/// node busy.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// The last metrics, and when they were collected.
type Last = Arc<Mutex<Option<(Instant, String)>>>;

/// Serves `/metrics` until dropped.
pub async fn serve_metrics(listener: TcpListener, api: Api) -> io::Result<()> {
    let router = Router::new()
        .route("/metrics", get(scrape))
        .with_state((api, Last::default()));
    axum::serve(listener, router).await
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
    metrics.add_host(&api.system.facts().await);
    api.events.add_metrics(&mut metrics);
    let membership = api.swarm.membership().await;
    add_node(api, &membership, &mut metrics).await;
    let mut parts = vec![
        ("containers", is_added(&containers(api, &mut metrics).await)),
        (
            "node",
            is_added(&api.system.collect_metrics(&mut metrics).await),
        ),
    ];
    if membership.control_available {
        parts.push((
            "cluster",
            is_added(&cluster(api, &membership, &mut metrics).await),
        ));
    }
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

async fn add_node(api: &Api, membership: &Membership, metrics: &mut Metrics) {
    metrics.one(
        Kind::Gauge,
        "swarm_node_manager",
        "Whether this node is a manager",
        u32::from(membership.manager),
    );
    if membership.node_id.is_empty() {
        return;
    }
    let cluster = if membership.control_available {
        api.control.cluster().await.ok()
    } else {
        None
    };
    let swarm = cluster.map(|cluster| cluster.cluster.id.to_string());
    let labels = [
        ("node_id", membership.node_id.to_string()),
        ("swarm_id", swarm.unwrap_or_default()),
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
    let nodes = api.control.nodes().await?;
    let own = nodes.iter().find(|node| node.id == membership.node_id);
    let leads = own.is_some_and(|node| node.manager.as_ref().is_some_and(|found| found.leader));
    metrics.one(
        Kind::Gauge,
        "swarm_manager_leader",
        "Whether this manager is the leader",
        u32::from(leads),
    );
    metrics.add_states(&nodes, &api.control.tasks(TaskScope::All).await?);
    let services = api.control.services().await?;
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
    let counts = api.control.service_counts().await?;
    let counted = services.iter().map(|service| {
        let name = service.spec.annotations.name.clone();
        (name, counts.get(&service.id).copied().unwrap_or_default())
    });
    let counted: Vec<_> = counted.collect();
    metrics.add(
        Kind::Gauge,
        "swarm_service_tasks_running",
        "Tasks of the service that run",
        counted
            .iter()
            .map(|(name, count)| ([("service", name.clone())], count.running_tasks)),
    );
    metrics.add(
        Kind::Gauge,
        "swarm_service_tasks_desired",
        "Tasks of the service that should run",
        counted
            .iter()
            .map(|(name, count)| ([("service", name.clone())], count.desired_tasks)),
    );
    Ok(())
}
