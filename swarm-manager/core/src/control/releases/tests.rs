//! Histories and rollbacks of the stack `shop`. `bound` has the deployments with a token.

mod bound;

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    error::ControlError,
    id::{FileId, ServiceId},
    labels::update::RESTORE,
    requests::{DeployedFile, DeployedService, Deployment, NewNetwork, StackRollback},
    types::{
        FailureAction, FileKind, FileReference, ReleaseOutcome, STACK_LABEL, ServiceMode,
        ServiceSpec, UpdateConfig,
    },
};

use super::*;
use crate::{
    control::{self, Deployer, DeploymentStep},
    fixtures::{attach, file_spec, id, network_spec, service_spec},
    leader::RETENTION,
    testing::{Cluster, bad_images_fail},
};

const STACK: &str = "shop";
const SECRET: FileKind = FileKind::Secret;
/// Longer than a rollout takes, and than a release waits for a client that sends services singly.
const ROLLOUT: Duration = Duration::from_secs(40);

fn member(name: &str, image: &str) -> ServiceSpec {
    let mut spec = service_spec(&format!("{STACK}_{name}"), 2);
    spec.annotations.labels = [(STACK_LABEL.into(), STACK.into())].into();
    spec.task.container.image = image.into();
    spec
}

fn deployment(specs: impl IntoIterator<Item = ServiceSpec>) -> Deployment {
    let rollback = false;
    let services = specs.into_iter();
    Deployment {
        services: services
            .map(|spec| DeployedService { spec, rollback })
            .collect(),
        ..Deployment::default()
    }
}

/// The services `web` and `api` with one image, and the secret of `web`.
fn shop(image: &str, password: &str) -> Deployment {
    let mut secret = file_spec("shop_key");
    secret.annotations.labels = [(STACK_LABEL.into(), STACK.into())].into();
    secret.data = password.as_bytes().to_vec().into();
    let mut web = member("web", image);
    web.task.container.secrets.push(FileReference {
        name: "shop_key".into(),
        target: "key".into(),
        ..FileReference::default()
    });

    let file = DeployedFile {
        kind: SECRET,
        spec: secret,
    };
    Deployment {
        files: [file].into(),
        ..deployment([web, member("api", image)])
    }
}

/// A cluster that has completed release 1.
fn started() -> Cluster {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    cluster.conduct = bad_images_fail;
    deploy(&mut cluster, &shop("shop:1", "first"));
    cluster
}

/// Sends a deployment as Docker's client does, which opens no release.
fn send(cluster: &mut Cluster, deployment: &Deployment) {
    let planned = cluster.store.clone();
    let deployer = Deployer {
        deployment,
        planned: &planned,
        author: cluster.author,
    };
    for step in DeploymentStep::all(deployment) {
        let decided = deployer.decide(&cluster.store, step, cluster.now, &mut cluster.rng);
        cluster.request(decided.unwrap());
    }
}

fn open(cluster: &mut Cluster, restores: Option<u64>) -> u64 {
    let (opened, transaction) =
        open_release(&cluster.store, STACK, restores, cluster.author, cluster.now);
    cluster.request(transaction);
    opened.number
}

fn close(cluster: &mut Cluster, number: u64, is_complete: bool) {
    let store = &cluster.store;
    let closed = close_release(
        store,
        STACK,
        number,
        is_complete,
        cluster.author,
        cluster.now,
    );
    cluster.request(closed);
}

/// Sends a deployment as our client does, and lets it roll out.
fn deploy(cluster: &mut Cluster, deployment: &Deployment) {
    let number = open(cluster, deployment.restores);
    send(cluster, deployment);
    close(cluster, number, true);
    cluster.pass(ROLLOUT);
}

fn rollback(cluster: &mut Cluster, to: Option<u64>, prune: bool) -> Result<Rollback, ControlError> {
    let request = StackRollback {
        stack: STACK.into(),
        to,
        prune,
        ..StackRollback::default()
    };
    stack_rollback(&cluster.store, &request, cluster.now, &mut cluster.rng)
}

fn roll_back(cluster: &mut Cluster) {
    let rollback = rollback(cluster, None, false).unwrap();
    deploy(cluster, &rollback.deployment);
}

fn id_of(cluster: &Cluster, name: &str) -> ServiceId {
    let service = cluster.store.service_by_name(&format!("{STACK}_{name}"));
    service.unwrap().id.clone()
}

fn images<'c>(cluster: &'c Cluster, name: &str) -> Vec<&'c str> {
    cluster.images(&id_of(cluster, name))
}

/// The version of the secret that all tasks of `web` have.
fn key(cluster: &Cluster) -> FileId {
    let running = cluster.running(&id_of(cluster, "web")).into_iter();
    let mut files = Vec::from_iter(running.map(|task| &task.spec.container.secrets[0].file));
    files.dedup();
    assert_eq!(files.len(), 1);
    files[0].clone()
}

fn password(cluster: &Cluster) -> &str {
    let file = cluster.store.file(SECRET, &key(cluster)).unwrap();
    assert!(!file.retired);
    str::from_utf8(file.spec.data.bytes()).unwrap()
}

fn history(cluster: &Cluster) -> Vec<String> {
    let rows = stack_history(&cluster.store, STACK, cluster.now).unwrap();
    let lines = rows.into_iter().map(|row| {
        let changes = Vec::from_iter(row.changes.into_iter().map(|change| change.summary));
        let target = if row.is_target { " *" } else { "" };
        let changes = changes.join("; ");
        format!(
            "{} {} {:?}{target} {changes}",
            row.number, row.author, row.outcome
        )
    });
    lines.collect()
}

/// Lets the leader remove the versions of secrets that nothing needs.
fn outlast_retention(cluster: &mut Cluster) {
    cluster.pass(RETENTION + RETENTION / 5);
}

fn scale(cluster: &mut Cluster, name: &str, replicas: u64) {
    let id = id_of(cluster, name);
    cluster.update(&id, |spec| spec.mode = ServiceMode::Replicated { replicas });
}

#[test]
fn a_history_shows_who_released_what_and_how_it_ended_whichever_client_deployed() {
    let mut cluster = started();
    cluster.author = "ci";
    send(&mut cluster, &shop("shop:2", "second"));
    assert!(history(&cluster)[0].starts_with("2 ci Updating"));
    cluster.pass(ROLLOUT);
    cluster.author = "jo";
    deploy(&mut cluster, &shop("shop:bad", "second"));

    assert_eq!(
        history(&cluster),
        [
            "3 jo Paused api: shop:bad; web: shop:bad",
            "2 ci Completed * api: shop:2; web: shop:2, secret ~shop_key",
            "1 admin Completed +api; +web",
        ]
    );
    let api = cluster.service(&id_of(&cluster, "api"));
    let rows = service_history(&cluster.store, api, cluster.now);
    let targets = Vec::from_iter(rows.iter().map(|row| row.is_target));
    assert_eq!(targets, [false, true, false]);
    assert!(rows.iter().all(|row| row.changes.len() == 1));
    assert_eq!(rows[0].changes[0].details, ["image: shop:2 -> shop:bad"]);
}

#[test]
fn single_changes_join_until_a_service_repeats_or_the_author_changes() {
    let mut cluster = started();
    for (author, name, image) in [
        ("ci", "web", "shop:2"),
        ("ci", "api", "shop:2"),
        ("ci", "web", "shop:3"),
        ("jo", "api", "shop:3"),
    ] {
        cluster.author = author;
        let id = id_of(&cluster, name);
        cluster.update(&id, |spec| spec.task.container.image = image.into());
    }
    cluster.pass(ROLLOUT);
    assert_eq!(
        history(&cluster)[..3],
        [
            "4 jo Completed api: shop:3",
            "3 ci Completed web: shop:3",
            "2 ci Superseded api: shop:2; web: shop:2",
        ]
    );
}

#[test]
fn scaling_restarts_credentials_and_an_identical_deployment_make_no_release() {
    let mut cluster = started();
    deploy(&mut cluster, &shop("shop:1", "first"));
    scale(&mut cluster, "web", 3);
    let id = id_of(&cluster, "web");
    cluster.update(&id, |spec| spec.task.force_update += 1);
    cluster.update(&id, |spec| {
        spec.task.container.registry_auth = "e30=".into();
    });
    cluster.pass(ROLLOUT);
    assert_eq!(history(&cluster), ["1 admin Completed +api; +web"]);
}

#[test]
fn one_rollback_undoes_twenty_broken_releases() {
    for is_docker in [false, true] {
        let mut cluster = started();
        for round in 0..20 {
            let broken = shop(&format!("shop:bad{round}"), &format!("broken {round}"));
            if is_docker {
                send(&mut cluster, &broken);
                cluster.pass(ROLLOUT);
            } else {
                deploy(&mut cluster, &broken);
            }
            match round % 4 {
                0 => scale(&mut cluster, "web", 3),
                1 => cluster.change_leader(),
                2 => cluster.update(&id_of(&cluster, "api"), |spec| spec.task.force_update += 1),
                _ => outlast_retention(&mut cluster),
            }
        }
        let rows = history(&cluster);
        assert_eq!(rows.len(), 11, "{rows:#?}");
        assert_eq!(rows[10], "1 admin Completed * +api; +web");
        assert!(cluster.store.files().count() <= 12);

        scale(&mut cluster, "web", 3);
        roll_back(&mut cluster);
        assert_eq!(images(&cluster, "web"), ["shop:1"; 3]);
        assert_eq!(images(&cluster, "api"), ["shop:1"; 2]);
        assert_eq!(password(&cluster), "first");
    }
}

#[test]
fn repeated_rollbacks_go_further_back_and_never_toggle() {
    let mut cluster = started();
    for image in ["shop:2", "shop:bad", "shop:3", "shop:4"] {
        deploy(&mut cluster, &shop(image, image));
    }
    for image in ["shop:3", "shop:2"] {
        roll_back(&mut cluster);
        assert_eq!(images(&cluster, "web"), [image; 2]);
        assert_eq!(password(&cluster), image);
    }
    roll_back(&mut cluster);
    assert_eq!(password(&cluster), "first");

    let refusal = rollback(&mut cluster, None, false).unwrap_err().message;
    assert!(refusal.contains("has no earlier release"), "{refusal}");
    let unknown = rollback(&mut cluster, Some(99), false).unwrap_err().message;
    assert!(unknown.starts_with("release 99 not found: the history has 1, 2,"));

    let forward = rollback(&mut cluster, Some(5), false).unwrap();
    deploy(&mut cluster, &forward.deployment);
    assert_eq!(images(&cluster, "api"), ["shop:4"; 2]);
}

#[test]
fn a_release_that_was_rolled_back_or_left_open_is_no_target() {
    let mut cluster = started();
    let mut undone = shop("shop:bad", "first");
    for service in &mut undone.services {
        service.spec.update = Some(UpdateConfig {
            failure_action: FailureAction::Rollback,
            ..UpdateConfig::default()
        });
    }
    deploy(&mut cluster, &undone);
    open(&mut cluster, None);
    send(&mut cluster, &deployment([member("api", "shop:2")]));
    cluster.pass(ROLLOUT);
    deploy(&mut cluster, &shop("shop:3", "first"));

    let rows = stack_history(&cluster.store, STACK, cluster.now).unwrap();
    let outcomes = Vec::from_iter(rows.iter().map(|row| (row.outcome, row.is_target)));
    assert_eq!(
        outcomes,
        [
            (ReleaseOutcome::Completed, false),
            (ReleaseOutcome::Incomplete, false),
            (ReleaseOutcome::RolledBack, false),
            (ReleaseOutcome::Completed, true),
        ]
    );
}

#[test]
fn a_stack_from_before_the_history_can_return_to_its_state() {
    let mut cluster = Cluster::new(&["n1"]);
    let spec = member("api", "shop:1");
    let created = control::create_service(&cluster.store, spec, cluster.now, &mut cluster.rng);
    cluster.commit(created.unwrap().1);
    cluster.pass(ROLLOUT);
    assert_eq!(history(&cluster), [""; 0]);

    deploy(&mut cluster, &deployment([member("api", "shop:2")]));
    roll_back(&mut cluster);
    assert_eq!(images(&cluster, "api"), ["shop:1"; 2]);
}

#[test]
fn removed_services_come_back_with_their_network_and_added_ones_go_only_on_request() {
    let mut cluster = started();
    let mut network = network_spec("shop_mail");
    network.annotations.labels = [(STACK_LABEL.into(), STACK.into())].into();
    let mut mailer = member("mailer", "mail:1");
    mailer.task.networks.push(attach(&id("mail")));
    let mut second = deployment([mailer]);
    second.networks.push(NewNetwork {
        id: id("mail"),
        spec: network,
    });
    deploy(&mut cluster, &second);

    let mut third = deployment([member("search", "search:1")]);
    third.removed.push("shop_mailer".into());
    deploy(&mut cluster, &third);
    let removed = control::remove_network(&cluster.store, &id("mail"), cluster.now);
    cluster.request(removed.unwrap());
    assert_eq!(history(&cluster)[0], "3 admin Completed -mailer; +search");

    let gentle = rollback(&mut cluster, None, false).unwrap();
    assert_eq!(gentle.deployment.removed, [""; 0]);
    assert!(gentle.kept[0].warnings[0].ends_with("--prune removes it"));
    let pruning = rollback(&mut cluster, None, true).unwrap();
    deploy(&mut cluster, &pruning.deployment);
    assert_eq!(images(&cluster, "mailer"), ["mail:1"; 2]);
    assert!(cluster.store.network_by_name("shop_mail").is_some());
    assert!(cluster.store.service_by_name("shop_search").is_none());
}

#[test]
fn a_rollback_runs_no_migration_and_waits_for_none() {
    let release = |tag: u8| {
        let mut migration = member("migrate", &format!("migrate:{tag}"));
        migration.mode = ServiceMode::ReplicatedJob {
            max_concurrent: 1,
            total_completions: 1,
        };
        let mut api = member("api", &format!("shop:{tag}"));
        let after = swarm_model::labels::start::AFTER;
        (api.annotations.labels).insert(after.into(), "migrate:completed".into());
        deployment([migration, api])
    };
    let mut cluster = Cluster::new(&["n1"]);
    cluster.conduct = |task, _now| match task.job_iteration {
        Some(_) if task.desired_state > swarm_model::types::TaskState::Ready => {
            swarm_model::types::TaskState::Complete
        }
        _ => task.desired_state,
    };
    deploy(&mut cluster, &release(1));
    deploy(&mut cluster, &release(2));
    let job = id_of(&cluster, "migrate");
    let runs = cluster.table(&job);

    let rollback = rollback(&mut cluster, None, false).unwrap();
    assert_eq!(rollback.kept[0].details, ["a rollback runs no job"]);
    deploy(&mut cluster, &rollback.deployment);
    assert_eq!(images(&cluster, "api"), ["shop:1"; 2]);
    assert_eq!(cluster.table(&job), runs);
}

#[test]
fn a_leaked_version_that_a_user_removes_does_not_come_back() {
    let mut cluster = started();
    let leaked = key(&cluster);
    deploy(&mut cluster, &shop("shop:2", "second"));
    let removed = control::remove_file(&cluster.store, SECRET, &leaked, cluster.now);
    cluster.request(removed.unwrap());

    let kept = rollback(&mut cluster, None, false).unwrap().kept;
    assert!(kept[0].warnings[0].ends_with("the present content stays"));
    roll_back(&mut cluster);
    assert_eq!(images(&cluster, "web"), ["shop:1"; 2]);
    assert_eq!(password(&cluster), "second");
}

#[test]
fn a_rollback_that_lacks_an_external_secret_is_refused() {
    let mut cluster = started();
    let external = cluster.create_file(SECRET, "licence");
    let mut api = member("api", "shop:2");
    api.task.container.secrets.push(external.clone());
    deploy(&mut cluster, &deployment([api]));
    deploy(&mut cluster, &deployment([member("api", "shop:3")]));
    deploy(&mut cluster, &deployment([member("api", "shop:4")]));
    let removed = control::remove_file(&cluster.store, SECRET, &external.file, cluster.now);
    cluster.request(removed.unwrap());

    assert_eq!(
        rollback(&mut cluster, Some(2), false).unwrap_err().message,
        "service shop_api: the release needs the secret licence, which no longer exists: create it first"
    );
}

#[test]
fn a_label_restores_one_service_and_is_not_stored() {
    let mut cluster = started();
    deploy(&mut cluster, &shop("shop:2", "first"));
    deploy(&mut cluster, &shop("shop:bad", "first"));
    let api = id_of(&cluster, "api");
    let restore = |spec: &mut ServiceSpec| {
        spec.annotations.labels.insert(RESTORE.into(), "1".into());
    };

    let combined = cluster.try_update(&api, |spec| {
        restore(spec);
        spec.task.force_update += 1;
    });
    assert!(combined.unwrap_err().message.contains("other changes"));
    cluster.update(&api, restore);
    cluster.pass(ROLLOUT);
    assert_eq!(cluster.images(&api), ["shop:1"; 2]);
    assert_eq!(cluster.service(&api).spec, member("api", "shop:1"));
    assert_eq!(images(&cluster, "web"), ["shop:2"]);
}

#[test]
fn no_planted_password_appears_in_a_history() {
    let mut cluster = started();
    for password in ["hunter2-a", "hunter2-b"] {
        let mut release = shop("shop:2", password);
        let spec = &mut release.services[0].spec;
        let labels = &mut spec.annotations.labels;
        labels.insert("proxy.basicauth".into(), password.into());
        let container = &mut spec.task.container;
        container.env = [format!("PASSWORD={password}")].into();
        container.command = ["serve".into(), password.into()].into();
        container.args = [format!("--password={password}")].into();
        container.labels.insert("token".into(), password.into());
        container.registry_auth = password.into();
        deploy(&mut cluster, &release);
    }
    let rows = format!("{:?}", stack_history(&cluster.store, STACK, cluster.now));
    assert!(
        rows.contains("PASSWORD") && !rows.contains("hunter2"),
        "{rows}"
    );
}

#[test]
fn the_history_and_its_secrets_end_with_the_stack() {
    let mut cluster = started();
    deploy(&mut cluster, &shop("shop:2", "second"));
    for name in ["web", "api"] {
        let id = id_of(&cluster, name);
        cluster.request(control::remove_service(&cluster.store, &id, cluster.now).unwrap());
    }
    cluster.pass(ROLLOUT);
    outlast_retention(&mut cluster);

    assert!(stack_history(&cluster.store, STACK, cluster.now).is_err());
    assert_eq!(cluster.store.files().count(), 1);
    deploy(&mut cluster, &shop("shop:3", "third"));
    assert_eq!(history(&cluster), ["1 admin Completed +api; +web"]);
}
