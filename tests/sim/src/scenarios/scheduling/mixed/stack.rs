//! The services of the mixed scenario. They have Docker's delays and monitors.

use std::sync::Arc;

use swarm_model::{
    labels::{
        cron, ingress_address, start,
        volume::{POLICY, STANDBY},
    },
    types::{
        FailureAction, FileKind, FileReference, FileSpec, LocalImage, RestartCondition,
        RestartPolicy, ServiceSpec, UpdateConfig, UpdateOrder,
    },
};

use super::{
    super::operator::{insist, job, label, mount, send},
    optional::Optional,
};
use crate::{
    cluster::{
        Cluster, operator_requests::Edit, requests::Request,
        scheduling_requests::SchedulingRequest, worker::SLOW,
    },
    env::{Env, lock},
    invariants::promises::{
        changes::{APP, MISSING},
        data::QUIET,
        suspicions::BYSTANDER,
    },
};

pub(super) const MIGRATE: &str = "m-migrate";
pub(super) const BACKUP: &str = "m-backup";
/// The digest of the image of [`BACKUP`], which no registry has.
pub(super) const BACKUP_IMAGE: &str =
    "sha256:00000000000000000000000000000000000000000000000000000000000000ba";
pub(super) const SECRET: &str = "key";
/// The author of releases.
pub(super) const PIPELINE: &str = "ci";
/// The database's volume without a label.
const PLAIN: &str = "db";

/// A service that writes to a volume.
#[derive(Debug)]
pub(super) struct Database {
    /// A stack file renames it from one to the other.
    pub(super) names: [&'static str; 2],
    policy: Option<&'static str>,
    volumes: &'static [&'static str],
    /// The most replicas that the operator asks for.
    pub(super) max_replicas: u64,
}

pub(super) const DATABASES: [Database; 4] = [
    Database {
        names: ["m-wiki", "m-notes"],
        policy: None,
        volumes: &[QUIET],
        max_replicas: 1,
    },
    Database {
        names: ["m-db", "m-postgres"],
        policy: None,
        volumes: &[PLAIN],
        max_replicas: 1,
    },
    Database {
        names: ["m-ledger", "m-books"],
        policy: Some("move"),
        volumes: &["ledger", "ledger-wal"],
        max_replicas: 2,
    },
    Database {
        names: ["m-shards", "m-parts"],
        policy: Some("keep"),
        volumes: &["shard-{{.Task.Slot}}"],
        max_replicas: 2,
    },
];

fn update_config(env: &Env, failure_action: FailureAction) -> UpdateConfig {
    let order = if env.chance(500) {
        UpdateOrder::StartFirst
    } else {
        UpdateOrder::StopFirst
    };
    UpdateConfig {
        order,
        failure_action,
        ..UpdateConfig::default()
    }
}

impl Database {
    /// The name that it has now.
    pub(super) fn name(&self, cluster: &Cluster) -> &'static str {
        let history = lock(&cluster.history.inner);
        self.names[usize::from(history.store.service_by_name(self.names[1]).is_some())]
    }

    /// One replica of a new image, whose updates have either order.
    pub(super) fn spec(&self, cluster: &Cluster, name: &str) -> ServiceSpec {
        let env = &cluster.env;
        let image = format!("postgres:{}", env.below(1000));
        let mut spec = ServiceSpec::replicated(name, &image, 1);
        let constraint = (lock(&cluster.history.inner).scheduling.promises.exclusion).constraint();
        spec.task.placement.constraints.extend(constraint);
        if self.volumes == [PLAIN] {
            spec.task.container.args = vec!["postgres".to_owned()];
        }
        if let Some(policy) = self.policy {
            label(&mut spec, POLICY, policy);
            label(&mut spec, STANDBY, "@every 1m");
        }
        for (position, volume) in self.volumes.iter().enumerate() {
            let mut mount = mount(volume, false);
            mount.target.push_str(&"-wal".repeat(position));
            spec.task.container.mounts.push(mount);
        }
        let action = if env.chance(500) {
            FailureAction::Rollback
        } else {
            FailureAction::Pause
        };
        spec.update = Some(update_config(env, action));
        spec
    }
}

fn slow_job(name: &str) -> ServiceSpec {
    let mut spec = ServiceSpec::replicated(name, "shop:1", 1);
    spec.mode = job(1);
    spec.task.container.command = SLOW.map(str::to_owned).into();
    let condition = RestartCondition::OnFailure;
    spec.task.restart = Some(RestartPolicy {
        condition,
        ..RestartPolicy::default()
    });
    spec
}

/// Creates a secret or config.
pub(super) fn file(kind: FileKind, name: &str, data: Vec<u8>) -> Request {
    let mut spec = FileSpec {
        data: data.into(),
        ..FileSpec::default()
    };
    name.clone_into(&mut spec.annotations.name);
    SchedulingRequest::DeployFile(kind, Box::new(spec)).into()
}

pub(super) async fn deploy(cluster: &Arc<Cluster>) -> Result<(), String> {
    let env = &cluster.env;
    let excluded = env.pick(&cluster.hosts).filter(|_| env.chance(500));
    let optional: Vec<Optional> = (Optional::ALL.into_iter().filter(|_| env.chance(400))).collect();
    {
        let promises = &mut lock(&cluster.history.inner).scheduling.promises;
        promises.exclusion.node = excluded.map(|host| host.node_id.clone());
        (promises.data.scattered).extend(Optional::ALL.map(Optional::name));
    }

    for database in &DATABASES {
        insist(cluster, database.spec(cluster, database.names[0]).into()).await?;
    }
    for service in optional {
        insist(cluster, service.spec(1).into()).await?;
    }
    Box::pin(deploy_application(cluster)).await
}

async fn deploy_application(cluster: &Arc<Cluster>) -> Result<(), String> {
    insist(
        cluster,
        file(FileKind::Secret, SECRET, b"content 0.".into()),
    )
    .await?;
    let secret = {
        let history = lock(&cluster.history.inner);
        let found = history.store.file_by_name(FileKind::Secret, SECRET);
        found.ok_or("no secret")?.id.clone()
    };
    let (mut migrate, mut backup) = (slow_job(MIGRATE), slow_job(BACKUP));
    migrate.task.container.command.clear();
    label(&mut migrate, start::RELEASE, "1");
    label(&mut backup, cron::SCHEDULE, "@every 20s");
    backup.task.container.mounts.push(mount(PLAIN, true));
    backup.task.local_image = Some(LocalImage {
        digest: BACKUP_IMAGE.to_owned(),
        ..LocalImage::default()
    });
    let mut app = ServiceSpec::replicated(APP, "shop:1", 1);
    label(&mut app, start::AFTER, &format!("{MIGRATE}:completed"));
    label(&mut app, start::RELEASE, "1");
    app.update = Some(update_config(&cluster.env, FailureAction::Rollback));
    app.task.container.secrets.push(FileReference {
        file: secret,
        name: SECRET.to_owned(),
        target: SECRET.to_owned(),
        ..FileReference::default()
    });
    let bystander = ServiceSpec::replicated(BYSTANDER, "web:1", 3);
    for spec in [migrate, app, backup, bystander] {
        insist(cluster, spec.into()).await?;
    }
    Ok(())
}

pub(super) async fn set_ingress_address(cluster: &Arc<Cluster>) -> Result<(), String> {
    let stored = lock(&cluster.history.inner)
        .store
        .cluster()
        .map(|it| it.spec.clone());
    let mut spec = stored.ok_or("no cluster")?;
    spec.annotations.labels.insert(
        ingress_address::ADDRESS.to_owned(),
        "192.0.2.100".to_owned(),
    );
    insist(cluster, Request::SetSettings(spec.into())).await
}

/// The requests of a pipeline that releases an image: the migration, then the application.
pub(super) fn release(number: u64, tag: &str) -> [Request; 2] {
    let mut migrate = slow_job(MIGRATE);
    label(&mut migrate, start::RELEASE, &number.to_string());
    let labels = vec![(start::RELEASE, number.to_string())];
    let edit = Edit::Release(format!("shop:{tag}{number}"), labels);
    [
        migrate.into(),
        Request::Edit {
            service: APP,
            author: PIPELINE,
            edit,
        },
    ]
}

/// A migration that cannot start, and is not tried again.
pub(super) fn failing_migration(number: u64) -> ServiceSpec {
    let mut spec = slow_job(MIGRATE);
    label(&mut spec, start::RELEASE, &number.to_string());
    spec.task.container.image = format!("shop:{MISSING}");
    spec.task.restart.get_or_insert_default().condition = RestartCondition::None;
    spec
}

/// Deploys what works, and ends the schedule, so that the swarm can come to rest.
pub(super) async fn repair(cluster: &Arc<Cluster>) -> Result<(), String> {
    let remove = |name: &str| Request::RemoveService {
        name: name.to_owned(),
    };
    send(cluster, remove(BACKUP)).await;
    for request in release(u64::from(u32::MAX), "") {
        insist(cluster, request).await?;
    }
    for database in &DATABASES {
        let name = database.name(cluster);
        insist(cluster, database.spec(cluster, name).into()).await?;
    }
    Ok(())
}
