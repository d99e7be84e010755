//! What the scenarios of the features share: requests, faults, and waiting for a state.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use swarm_model::types::{
    FailureAction, Mount, MountKind, RestartCondition, RestartPolicy, ServiceMode, ServiceSpec,
    UpdateConfig, UpdateOrder, VolumeMount,
};

use crate::{
    cluster::{
        Cluster, reachability,
        requests::{Request, send_request},
        scheduling_requests::SchedulingRequest,
    },
    env::{Env, elapsed, lock, sleep, spawn, start},
    invariants::history::History,
    runtime::SimJoinError,
    scenarios::{chaos, nemesis},
};

/// How long faults go on, milliseconds.
const CHAOS_MS: (u64, u64) = (24_000, 32_000);
/// The beginning and the length of the outage that gets a node marked down, milliseconds.
const OUTAGE_AFTER_MS: (u64, u64) = (0, 8000);
const OUTAGE_MS: (u64, u64) = (8000, 20_000);
/// How long a state may take to come about without faults. The longest wait is for a node on which
/// many tasks have failed: the scheduler avoids it for five minutes.
const TIMEOUT: Duration = Duration::from_mins(7);
const POLL: Duration = Duration::from_millis(250);
/// How often a request is sent at most while there are no faults.
const ATTEMPTS: usize = 20;

/// A service with short delays, whose updates go on after a failure.
pub(super) fn service(env: &Env, name: &str, release: u64, mode: ServiceMode) -> ServiceSpec {
    let mut spec = ServiceSpec::replicated(name, &format!("{name}:{release}"), 1);
    spec.mode = mode;
    spec.task.restart = Some(RestartPolicy {
        delay: Duration::from_millis(300),
        condition: if mode.is_job() {
            RestartCondition::OnFailure
        } else {
            RestartCondition::Any
        },
        ..RestartPolicy::default()
    });
    let config = UpdateConfig {
        order: if env.chance(500) {
            UpdateOrder::StartFirst
        } else {
            UpdateOrder::StopFirst
        },
        failure_action: FailureAction::Continue,
        monitor: Duration::from_millis(500),
        ..UpdateConfig::default()
    };
    spec.update = (!mode.is_job()).then_some(config);
    spec.rollback.clone_from(&spec.update);
    spec
}

pub(super) const fn replicas(replicas: u64) -> ServiceMode {
    ServiceMode::Replicated { replicas }
}

/// A job whose tasks all run at once.
pub(super) const fn job(tasks: u64) -> ServiceMode {
    ServiceMode::ReplicatedJob {
        max_concurrent: tasks,
        total_completions: tasks,
    }
}

pub(super) fn mount(source: &str, read_only: bool) -> Mount {
    Mount {
        target: "/data".to_owned(),
        read_only,
        kind: MountKind::Volume(VolumeMount {
            source: source.to_owned(),
            ..VolumeMount::default()
        }),
    }
}

pub(super) fn label(spec: &mut ServiceSpec, name: &str, value: &str) {
    let labels = &mut spec.annotations.labels;
    labels.insert(name.to_owned(), value.to_owned());
}

impl From<ServiceSpec> for Request {
    fn from(spec: ServiceSpec) -> Self {
        Self::Deploy(Box::new(spec))
    }
}

impl From<SchedulingRequest> for Request {
    fn from(request: SchedulingRequest) -> Self {
        Self::Scheduling(request)
    }
}

/// Sends a request until it is confirmed.
pub(super) async fn insist(cluster: &Arc<Cluster>, request: Request) -> Result<(), String> {
    for _ in 0..ATTEMPTS {
        if send(cluster, request.clone()).await {
            return Ok(());
        }
        sleep(POLL).await;
    }
    Err(format!("{} is refused", describe(&request)))
}

/// Sends a request from any host; whether it was confirmed.
pub(super) async fn send(cluster: &Arc<Cluster>, request: Request) -> bool {
    let text = describe(&request);
    let from = cluster.env.index(cluster.hosts.len());
    let done = send_request(cluster, from, request).await.is_some();
    cluster.env.trace(format_args!("operator {text}: {done}"));
    done
}

fn describe(request: &Request) -> String {
    if let Request::Deploy(spec) = request {
        let (image, labels) = (&spec.task.container.image, &spec.annotations.labels);
        format!("Deploy {image} {labels:?}")
    } else {
        format!("{request:?}")
    }
}

/// Runs the operator, who ends when the faults do, beside the nemesis and one long outage of a
/// host. Then heals the cluster and activates all nodes.
pub(super) async fn under_faults(
    cluster: &Arc<Cluster>,
    operator: impl Future<Output = ()> + Send + 'static,
) -> Result<(), String> {
    cluster.chaos.store(true, Ordering::Relaxed);
    spawn(reachability::watch(Arc::clone(cluster)));
    // Little gets done in a cluster that seldom has a leader.
    let calm = 1 + cluster.env.below(3);
    let faults = vec![
        start(nemesis::run(Arc::clone(cluster), calm)),
        start(outage(Arc::clone(cluster))),
    ];
    let lasts = cluster.env.millis(CHAOS_MS.0, CHAOS_MS.1);
    chaos::endure(cluster, lasts, faults, vec![start(operator)]).await?;
    if let Some(violation) = cluster.history.violation() {
        return Err(violation);
    }
    nemesis::activate_everything(cluster).await;
    Ok(())
}

async fn outage(cluster: Arc<Cluster>) -> Result<(), SimJoinError> {
    let env = &cluster.env;
    sleep(env.millis(OUTAGE_AFTER_MS.0, OUTAGE_AFTER_MS.1)).await;
    let host = env.index(cluster.hosts.len());
    let lasts = env.millis(OUTAGE_MS.0, OUTAGE_MS.1);
    for rest in nemesis::power_off(&cluster, host, lasts) {
        rest.await?;
    }
    Ok(())
}

/// Counts a case that the run has exercised.
pub(super) fn count(cluster: &Cluster, case: &'static str) {
    let exercised = &mut lock(&cluster.history.inner).scheduling.exercised;
    *exercised.entry(case).or_default() += 1;
}

/// Waits until the check passes. `failure` says what it means if that does not happen.
pub(super) async fn eventually(
    cluster: &Cluster,
    failure: &str,
    check: impl Fn(&History) -> Result<(), String>,
) -> Result<(), String> {
    let checked = || check(&lock(&cluster.history.inner));
    poll(cluster, failure, checked).await
}

/// Waits until the managers agree, all nodes are ready and all services but jobs run.
pub(super) async fn recovered(cluster: &Arc<Cluster>) -> Result<(), String> {
    poll(cluster, "no recovery", || chaos::at_rest(cluster)).await
}

pub(super) async fn poll(
    cluster: &Cluster,
    failure: &str,
    check: impl Fn() -> Result<(), String>,
) -> Result<(), String> {
    let give_up = elapsed() + TIMEOUT;
    while let Err(problem) = check() {
        if elapsed() >= give_up || cluster.history.violation().is_some() {
            return Err(format!("{failure}: {problem}"));
        }
        sleep(POLL).await;
    }
    Ok(())
}
