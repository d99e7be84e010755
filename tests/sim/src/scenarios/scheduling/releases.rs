//! Two authors release good and broken images of two services, of which one has canaries. They scale,
//! promote and roll back meanwhile. After the faults a broken release is undone through the history.

use std::{sync::Arc, time::Duration};

use swarm_model::{
    labels::update::CANARY,
    store::Store,
    types::{FailureAction, ServiceSpec, TaskState, UpdateState},
};

use super::operator::{
    count, eventually, insist, label, recovered, replicas, send, service, under_faults,
};
use crate::{
    cluster::{Cluster, operator_requests::Edit, requests::Request},
    env::{Env, sleep},
    invariants::scheduling::releases_do_no_harm::{BROKEN, CANARIES, PLAIN, TRIED},
};

const SERVICES: [&str; 2] = [PLAIN, TRIED];
const AUTHORS: [&str; 2] = ["pipeline", "admin"];
const REPLICAS: u64 = 3;
/// Time between two commands, milliseconds.
const THINK_TIME_MS: (u64, u64) = (100, 3000);
/// Longer than a task takes to prove its release.
const PROOF: Duration = Duration::from_secs(2);

fn spec(env: &Env, name: &str, release: u64) -> ServiceSpec {
    let mut spec = service(env, name, release, replicas(REPLICAS));
    spec.update.get_or_insert_default().failure_action = FailureAction::Pause;
    spec
}

pub(super) async fn deploy(cluster: &Arc<Cluster>) -> Result<(), String> {
    insist(cluster, spec(&cluster.env, PLAIN, 1).into()).await?;
    let mut tried = spec(&cluster.env, TRIED, 1);
    label(&mut tried, CANARY, &CANARIES.to_string());
    insist(cluster, tried.into()).await
}

/// Runs until the faults end.
pub(super) async fn operate(cluster: Arc<Cluster>) {
    let env = &cluster.env;
    for number in 2.. {
        sleep(env.millis(THINK_TIME_MS.0, THINK_TIME_MS.1)).await;
        if !cluster.is_chaos() {
            return;
        }
        let service = SERVICES[env.index(SERVICES.len())];
        let edit = match env.below(9) {
            0 | 1 => Edit::Release(format!("{service}:{number}"), Vec::new()),
            2 | 3 => broken(service, number),
            4 => Edit::Restore,
            5..=7 if service == TRIED => Edit::Promote,
            _ => Edit::Scale(2 + env.below(3)),
        };
        let author = AUTHORS[env.index(AUTHORS.len())];
        let request = Request::Edit {
            service,
            author,
            edit,
        };
        send(&cluster, request).await;
    }
}

fn broken(service: &str, number: u64) -> Edit {
    Edit::Release(format!("{service}:{BROKEN}{number}"), Vec::new())
}

/// Deploys a good release of both services, without a trial.
pub(super) async fn repair(cluster: &Arc<Cluster>) -> Result<(), String> {
    for name in SERVICES {
        let spec = service(&cluster.env, name, 0, replicas(REPLICAS));
        insist(cluster, spec.into()).await?;
    }
    Ok(())
}

pub(super) async fn run(cluster: &Arc<Cluster>) -> Result<(), String> {
    deploy(cluster).await?;
    recovered(cluster).await?;
    sleep(PROOF).await;
    under_faults(cluster, operate(Arc::clone(cluster))).await?;

    let edit = |edit| Request::Edit {
        service: PLAIN,
        author: AUTHORS[0],
        edit,
    };
    insist(cluster, edit(broken(PLAIN, 0))).await?;
    eventually(cluster, "a broken release", |history| {
        has_state(&history.store, UpdateState::Paused)
    })
    .await?;
    insist(cluster, edit(Edit::Restore)).await?;
    eventually(cluster, "a rollback", |history| {
        has_state(&history.store, UpdateState::RollbackCompleted)?;
        all_work(&history.store)
    })
    .await?;
    count(cluster, "rollbacks through the history");
    repair(cluster).await
}

fn has_state(store: &Store, wanted: UpdateState) -> Result<(), String> {
    let service = store.service_by_name(PLAIN);
    let status = service.and_then(|service| service.update_status.as_ref());
    if status.is_some_and(|status| status.state == wanted) {
        return Ok(());
    }
    Err(format!("the update is {status:?}"))
}

fn all_work(store: &Store) -> Result<(), String> {
    let mut tasks = store.tasks();
    let idle = tasks.find(|task| {
        task.service_annotations.name == PLAIN
            && task.is_wanted()
            && task.status.state != TaskState::Running
    });
    idle.map_or(Ok(()), |task| Err(format!("{} does not run", task.name())))
}
