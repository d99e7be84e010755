//! A secret and a config change by `stack deploy` and by hand, while their services are rolled back
//! and deployed again. Then the secret is rotated once more, and a rollback must undo that.

use std::sync::Arc;

use swarm_model::types::{
    Annotations, FailureAction, FileData, FileKind, FileReference, FileSpec, STACK_LABEL,
    ServiceMode, ServiceSpec,
};

use super::operator::{eventually, insist, job, replicas, send, service, under_faults};
use crate::{
    cluster::{
        Cluster,
        scheduling_requests::SchedulingRequest::{self, DeployFile, RollBack, RotateFile},
    },
    env::{lock, sleep},
    invariants::scheduling::{rollouts_wait, used_versions_stay},
    scenarios::chaos,
};

const SECRET: (FileKind, &str) = (FileKind::Secret, "f-password");
const FILES: [(FileKind, &str); 2] = [SECRET, (FileKind::Config, "f-settings")];
const WEB: &str = "f-web";
const SERVICES: [(&str, ServiceMode); 3] =
    [(WEB, replicas(3)), ("f-db", replicas(1)), ("f-job", job(1))];
/// Time between two commands, milliseconds.
const THINK_TIME_MS: (u64, u64) = (50, 2000);
/// The operator chooses among so many contents, so that earlier ones come back.
const CONTENTS: u64 = 8;

pub(super) async fn run(cluster: &Arc<Cluster>) -> Result<(), String> {
    for file in FILES {
        insist(cluster, deploy_file(file, 0).into()).await?;
    }
    for (name, mode) in SERVICES {
        insist(cluster, resolved(cluster, name, mode).into()).await?;
    }
    under_faults(cluster, operate(Arc::clone(cluster))).await?;
    chaos::come_to_rest(cluster).await?;
    let (kind, name) = SECRET;
    let [old, new] = [CONTENTS, CONTENTS + 1].map(|number| content(name, number));
    for data in [&old, &new] {
        insist(cluster, RotateFile(kind, name, data.clone()).into()).await?;
        runs_with(cluster, "a rotation does not roll the service", data).await?;
    }
    // The old version must outlast the time after which unused ones go.
    unused_go(cluster).await?;
    insist(cluster, RollBack(WEB).into()).await?;
    runs_with(cluster, "a rollback does not restore the content", &old).await?;
    unused_go(cluster).await
}

async fn runs_with(cluster: &Cluster, failure: &str, data: &FileData) -> Result<(), String> {
    eventually(cluster, failure, |history| {
        let versions = &history.scheduling.versions;
        versions.check_runs_with(&history.store, WEB, data)?;
        rollouts_wait::check_ended(&history.store)
    })
    .await
}

async fn unused_go(cluster: &Cluster) -> Result<(), String> {
    eventually(cluster, "versions pile up", |history| {
        used_versions_stay::check_unused_are_gone(&history.store)
    })
    .await
}

async fn operate(cluster: Arc<Cluster>) {
    let env = &cluster.env;
    while cluster.is_chaos() {
        sleep(env.millis(THINK_TIME_MS.0, THINK_TIME_MS.1)).await;
        let (kind, name) = FILES[env.index(FILES.len())];
        let number = env.below(CONTENTS);
        match env.below(10) {
            0..4 => {
                let data = content(name, number);
                send(&cluster, RotateFile(kind, name, data).into()).await;
            }
            4..7 => {
                let (name, _mode) = SERVICES[env.index(SERVICES.len())];
                send(&cluster, RollBack(name).into()).await;
            }
            _ => deploy_stack(&cluster, deploy_file((kind, name), number)).await,
        }
    }
}

/// As a client does it: the file, then the names, then one service after another until one fails.
async fn deploy_stack(cluster: &Arc<Cluster>, file: SchedulingRequest) {
    if !send(cluster, file.into()).await {
        return;
    }
    for spec in SERVICES.map(|(name, mode)| resolved(cluster, name, mode)) {
        if !cluster.is_chaos() || !send(cluster, spec.into()).await {
            return;
        }
    }
}

/// With the full stop, no content is a part of another.
fn content(name: &str, number: u64) -> FileData {
    format!("content-{number}-of-{name}.").into_bytes().into()
}

fn deploy_file((kind, name): (FileKind, &str), number: u64) -> SchedulingRequest {
    let spec = FileSpec {
        annotations: Annotations {
            name: name.to_owned(),
            labels: [(STACK_LABEL.to_owned(), "f".to_owned())].into(),
        },
        data: content(name, number),
        ..FileSpec::default()
    };
    DeployFile(kind, Box::new(spec))
}

/// A service with the versions that are current now. Some roll back by themselves after a failure.
fn resolved(cluster: &Cluster, name: &str, mode: ServiceMode) -> ServiceSpec {
    let mut spec = service(&cluster.env, name, 1, mode);
    if let Some(update) = spec.update.as_mut().filter(|_| cluster.env.chance(500)) {
        update.failure_action = FailureAction::Rollback;
    }
    let history = lock(&cluster.history.inner);
    let [secrets, configs] = FILES.map(|(kind, name)| {
        let current = history.store.file_by_name(kind, name);
        Vec::from_iter(current.map(|file| FileReference {
            file: file.id.clone(),
            name: name.to_owned(),
            target: name.to_owned(),
            ..FileReference::default()
        }))
    });
    spec.task.container.secrets = secrets;
    spec.task.container.configs = configs;
    spec
}
