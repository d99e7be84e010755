//! A database, its migration, an application and a proxy, each of which waits for the one before.
//! Releases are deployed in random order, as a stock client does. After the faults the database is
//! taken away, and the application's crashed tasks must be replaced all the same.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use swarm_model::{
    id::TaskId,
    labels::start::{AFTER, RELEASE},
    store::Store,
    types::{ServiceMode, ServiceSpec, Task, TaskState, UpdateState},
};

use super::operator::{eventually, insist, job, label, replicas, send, service, under_faults};
use crate::{
    cluster::{Cluster, requests::Request, scheduling_requests::SchedulingRequest::RollBack},
    env::{Env, lock, sleep},
    invariants::scheduling::rollouts_wait,
};

const DB: &str = "o-db";
const APP: &str = "o-app";
const APP_REPLICAS: u64 = 2;
/// Name, mode, and what the service waits for.
type Member = (&'static str, ServiceMode, Option<&'static str>);
const STACK: [Member; 4] = [
    (DB, replicas(1), None),
    ("o-migrate", job(1), Some("o-db:healthy")),
    (
        APP,
        replicas(APP_REPLICAS),
        Some("o-db:healthy,o-migrate:completed"),
    ),
    ("o-proxy", ServiceMode::Global, Some("o-app:healthy")),
];
/// Time between two releases, and between two services of one, milliseconds.
const THINK_TIME_MS: (u64, u64) = (500, 9000);
const SUBMIT_MS: (u64, u64) = (0, 400);

fn spec(env: &Env, (name, mode, after): Member, release: u64) -> ServiceSpec {
    let mut spec = service(env, name, release, mode);
    if let Some(after) = after {
        label(&mut spec, AFTER, after);
        label(&mut spec, RELEASE, &release.to_string());
    }
    spec
}

fn shuffled(env: &Env) -> Vec<Member> {
    let mut rest = STACK.to_vec();
    let drawn = (0..STACK.len()).map(|_| rest.swap_remove(env.index(rest.len())));
    drawn.collect()
}

pub(super) async fn run(cluster: &Arc<Cluster>) -> Result<(), String> {
    let release = Arc::new(AtomicU64::new(1));
    complete(cluster, 1).await?;
    under_faults(cluster, operate(Arc::clone(cluster), Arc::clone(&release))).await?;
    let release = release.load(Ordering::Relaxed);
    complete(cluster, release).await?;
    rollouts_end(cluster).await?;
    let (name, replicas) = (DB.to_owned(), 0);
    insist(cluster, Request::Scale { name, replicas }).await?;
    eventually(cluster, "the database stays", |history| {
        let task = running(&history.store, DB).next();
        task.map_or(Ok(()), |task| Err(task.name()))
    })
    .await?;
    crash_is_repaired(cluster).await?;
    insist(cluster, spec(&cluster.env, STACK[2], release + 1).into()).await?;
    crash_is_repaired(cluster).await?;
    complete(cluster, release + 1).await?;
    rollouts_end(cluster).await
}

/// Deploys the services that do not have the release. The others must get on by themselves.
async fn complete(cluster: &Arc<Cluster>, release: u64) -> Result<(), String> {
    for member in shuffled(&cluster.env) {
        let spec = spec(&cluster.env, member, release);
        if !is_deployed(cluster, &spec) {
            insist(cluster, spec.into()).await?;
        }
    }
    Ok(())
}

fn is_deployed(cluster: &Cluster, spec: &ServiceSpec) -> bool {
    let history = lock(&cluster.history.inner);
    let stored = history.store.service_by_name(&spec.annotations.name);
    stored.is_some_and(|stored| {
        // A rollback keeps the services that wait for this one back, also if it was the second one.
        let state = stored.update_status.as_ref().map(|status| status.state);
        let rollbacks = [UpdateState::RollbackStarted, UpdateState::RollbackCompleted];
        stored.spec.task == spec.task && !state.is_some_and(|state| rollbacks.contains(&state))
    })
}

async fn rollouts_end(cluster: &Cluster) -> Result<(), String> {
    eventually(cluster, "the stack is stuck", |history| {
        rollouts_wait::check_ended(&history.store)
    })
    .await
}

fn running<'s>(store: &'s Store, name: &'s str) -> impl Iterator<Item = &'s Task> {
    store.tasks().filter(move |task| {
        task.service_annotations.name == name && task.status.state == TaskState::Running
    })
}

/// Crashes a task of the application, and waits for its replacement.
async fn crash_is_repaired(cluster: &Cluster) -> Result<(), String> {
    let crashed = crash(cluster).ok_or("the application does not run")?;
    eventually(cluster, "a crashed task's replacement waits", |history| {
        let others = running(&history.store, APP).filter(|task| task.id != crashed);
        match others.count() as u64 {
            APP_REPLICAS => Ok(()),
            count => Err(format!("{count} tasks run")),
        }
    })
    .await
}

fn crash(cluster: &Cluster) -> Option<TaskId> {
    let task = running(&lock(&cluster.history.inner).store, APP)
        .next()?
        .clone();
    let host = cluster.host_of(&task.node)?;
    lock(&host.worker).crash(task.id.clone(), host.now());
    Some(task.id)
}

async fn operate(cluster: Arc<Cluster>, release: Arc<AtomicU64>) {
    let env = &cluster.env;
    while cluster.is_chaos() {
        sleep(env.millis(THINK_TIME_MS.0, THINK_TIME_MS.1)).await;
        if env.chance(200) {
            send(&cluster, RollBack(APP).into()).await;
            continue;
        }
        let release = release.fetch_add(1, Ordering::Relaxed) + 1;
        for member in shuffled(env).into_iter().filter(|_| cluster.is_chaos()) {
            sleep(env.millis(SUBMIT_MS.0, SUBMIT_MS.1)).await;
            send(&cluster, spec(env, member, release).into()).await;
        }
    }
}
