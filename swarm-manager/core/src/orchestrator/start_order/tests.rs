//! The start order through the leader: `app` comes after `migrate`, which comes after `db`.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    error::ControlError,
    id::{NodeId, ServiceId},
    labels::{
        in_force_for_agents,
        start::{AFTER, RELEASE},
    },
    store::{Capacity, Store, Transaction},
    time::Timestamp,
    types::{
        Availability, FailureAction, FileKind, Labels, Outcome, RestartCondition, RestartPolicy,
        STACK_LABEL, ServiceMode, ServiceSpec, Task, TaskState, UpdateConfig, UpdateState,
    },
};

use crate::{
    control,
    fixtures::{attach, id, port, publish, service_spec},
    orchestrator::changes,
    testing::Cluster,
};

const WHILE: Duration = Duration::from_secs(20);
const MIGRATING: &str = "waiting for s_migrate to complete";

/// Jobs run until a test ends them, and the image `bad` fails.
fn conduct(task: &Task, _now: Timestamp) -> TaskState {
    let state = task.desired_state.min(TaskState::Running);
    if state == TaskState::Running && task.spec.container.image == "bad" {
        return TaskState::Failed;
    }
    state
}

fn swarm() -> Cluster {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    cluster.conduct = conduct;
    cluster
}

fn label(spec: &mut ServiceSpec, name: &str, value: &str) {
    spec.annotations.labels.insert(name.into(), value.into());
}

/// A service of the stack `s`.
fn member(name: &str, after: &str) -> ServiceSpec {
    let mut spec = service_spec(&format!("s_{name}"), 1);
    label(&mut spec, STACK_LABEL, "s");
    if !after.is_empty() {
        label(&mut spec, AFTER, after);
    }
    spec
}

fn job(name: &str, after: &str) -> ServiceSpec {
    let mut spec = member(name, after);
    spec.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    spec.task.restart = Some(RestartPolicy {
        condition: RestartCondition::None,
        ..RestartPolicy::default()
    });
    spec
}

fn image(cluster: &mut Cluster, id: &ServiceId, image: &str) {
    cluster.update(id, |spec| spec.task.container.image = image.into());
    cluster.run();
}

/// Ends the service's first running task.
fn end(cluster: &mut Cluster, id: &ServiceId, state: TaskState) {
    let task = cluster.running(id)[0].id.clone();
    cluster.report(&task, state, "");
    cluster.pass(WHILE);
}

fn images<'c>(cluster: &'c Cluster, id: &ServiceId) -> Vec<&'c str> {
    let running = cluster.running(id).into_iter();
    running.map(|it| it.spec.container.image.as_str()).collect()
}

fn reason<'c>(cluster: &'c Cluster, id: &ServiceId) -> &'c str {
    super::reason(cluster.service(id)).unwrap_or_default()
}

/// The errors of the wanted tasks, as `service ps` shows them.
fn shown(cluster: &Cluster, id: &ServiceId) -> Vec<String> {
    let tasks = cluster.store.tasks_of_service(id);
    let show = |task: &Task| control::shown_task(&cluster.store, task.clone(), cluster.now);
    (tasks.filter(|it| it.is_wanted()).map(show))
        .map(|it| it.status.err)
        .collect()
}

fn request(
    cluster: &Cluster,
    id: &ServiceId,
    spec: Option<ServiceSpec>,
) -> Result<Transaction, ControlError> {
    let (version, rollback) = (cluster.service(id).meta.version, spec.is_none());
    let spec = spec.unwrap_or_default();
    control::update_service(
        &cluster.store,
        id,
        version,
        spec,
        rollback,
        "admin",
        cluster.now,
    )
}

fn roll_back(cluster: &mut Cluster, id: &ServiceId) -> Result<(), ControlError> {
    cluster.commit(request(cluster, id, None)?);
    cluster.pass(WHILE);
    Ok(())
}

/// The image `nginx:1` of `app` runs, and its image `2` waits for the second run of `migrate`.
fn held(edit: impl FnOnce(&mut Cluster, &mut ServiceSpec)) -> (Cluster, ServiceId, ServiceId) {
    let mut cluster = swarm();
    let migrate = cluster.create(job("migrate", "")).unwrap();
    let mut spec = member("app", "migrate:completed");
    edit(&mut cluster, &mut spec);
    let app = cluster.create(spec).unwrap();
    cluster.run();
    end(&mut cluster, &migrate, TaskState::Complete);
    cluster.update(&migrate, |_| ());
    image(&mut cluster, &app, "2");
    assert_eq!(reason(&cluster, &app), MIGRATING);
    (cluster, migrate, app)
}

#[test]
fn first_rollouts_start_in_order_whichever_service_is_created_first() {
    for objects in [1, Capacity::default().objects] {
        let mut cluster = swarm();
        cluster.set_capacity(Capacity {
            objects,
            ..Capacity::default()
        });
        let app = cluster.create(member("app", "migrate:completed")).unwrap();
        let missing = "waiting for migrate to complete: it does not exist";
        assert_eq!(shown(&cluster, &app), [missing]);
        image(&mut cluster, &app, "2");
        assert_eq!(cluster.table(&app), ["1 - pending/running v2"]);
        let migrate = cluster.create(job("migrate", "db:healthy")).unwrap();
        cluster.pass(WHILE);
        assert_eq!(cluster.table(&migrate), ["0 - pending/complete v1"]);
        let mut db = member("db", "");
        db.mode = ServiceMode::Global;
        cluster.create(db).unwrap();
        assert_eq!(reason(&cluster, &migrate), "waiting for s_db to be healthy");
        cluster.run();
        assert_eq!(shown(&cluster, &app), [MIGRATING]);
        end(&mut cluster, &migrate, TaskState::Complete);
        assert_eq!(images(&cluster, &app), ["2"]);
        assert_eq!(shown(&cluster, &app), [""]);
        assert_eq!(cluster.service(&app).update_status, None);
    }
}

#[test]
fn crashes_drains_and_scaling_get_the_old_template_while_an_update_waits() {
    let (mut cluster, migrate, app) = held(|_, _| ());
    assert_eq!(shown(&cluster, &app), [format!("update {MIGRATING}")]);
    let commits = cluster.commits;
    cluster.pass(WHILE);
    assert_eq!(cluster.commits, commits);
    cluster.change_leader();
    end(&mut cluster, &app, TaskState::Failed);
    assert_eq!(images(&cluster, &app), ["nginx:1"]);
    let replicas = ServiceMode::Replicated { replicas: 2 };
    cluster.update(&app, |spec| spec.mode = replicas);
    cluster.run();
    cluster.edit_node("n2", |node| node.spec.availability = Availability::Drain);
    cluster.pass(WHILE);
    assert_eq!(images(&cluster, &app), ["nginx:1"; 2]);
    let on_n1 = |task: &&Task| task.node == id::<NodeId>("n1");
    assert!(cluster.running(&app).iter().all(on_n1));
    assert_eq!(cluster.service(&app).update_status, None);
    end(&mut cluster, &migrate, TaskState::Complete);
    assert_eq!(images(&cluster, &app), ["2"; 2]);
    let status = cluster.service(&app).update_status.clone().unwrap();
    assert_eq!(status.state, UpdateState::Completed);

    // Without a rollout nothing waits.
    cluster.update(&migrate, |_| ());
    cluster.update(&app, |spec| label(spec, "other", "label"));
    end(&mut cluster, &app, TaskState::Failed);
    assert_eq!(images(&cluster, &app), ["2"; 2]);
}

#[test]
fn no_rollback_leads_to_a_first_image_that_never_ran() {
    let mut cluster = swarm();
    let app = cluster.create(member("app", "migrate:completed")).unwrap();
    let (before, store) = (cluster.service(&app), Store::default());
    for (image, has_rollback) in [("nginx:1", true), ("2", false)] {
        let mut spec = before.spec.clone();
        spec.task.container.image = image.into();
        let updated = changes::update(&store, before, spec, "pipeline", Timestamp(1));
        assert_eq!(updated.rollback_spec().is_some(), has_rollback, "{image}");
    }
}

#[test]
fn a_failed_job_blocks_and_no_rollback_leads_to_what_never_ran() {
    let (mut cluster, migrate, app) = held(|_, _| ());
    let proxy = cluster.create(member("proxy", "app:healthy")).unwrap();
    end(&mut cluster, &migrate, TaskState::Failed);
    assert_eq!(
        reason(&cluster, &app),
        format!("{MIGRATING}: it has failed")
    );
    let blocked = super::standing(cluster.service(&proxy)).unwrap();
    assert_eq!(blocked.outcome, Outcome::Failed);
    image(&mut cluster, &app, "3");
    roll_back(&mut cluster, &app).unwrap();
    assert_eq!(cluster.table(&app).len(), 1);
    assert_eq!(cluster.service(&app).spec.task.container.image, "nginx:1");
    assert_eq!(reason(&cluster, &app), "");
    let again = roll_back(&mut cluster, &app).unwrap_err();
    assert!(again.message.ends_with("does not have a previous spec"));

    // Going back by an update ends the wait too, and so does removing the label.
    image(&mut cluster, &app, "2");
    image(&mut cluster, &app, "nginx:1");
    assert_eq!(cluster.service(&app).start_hold, None);
    image(&mut cluster, &app, "2");
    cluster.update(&app, |spec| drop(spec.annotations.labels.remove(AFTER)));
    cluster.pass(WHILE);
    assert_eq!(images(&cluster, &app), ["2"]);
    roll_back(&mut cluster, &app).unwrap();
    assert_eq!(images(&cluster, &app), ["nginx:1"]);
}

#[test]
fn the_old_tasks_keep_their_ports_networks_and_secrets_while_an_update_waits() {
    const ALLOW: &str = "swarm.traffic.allow.80";
    let (mut cluster, migrate, app) = held(|cluster, spec| {
        spec.endpoint = Some(publish(&[port(80, 80)]));
        label(spec, ALLOW, "192.0.2.7");
        spec.task.networks = [attach(&cluster.create_network("old"))].into();
        spec.task.container.secrets = [cluster.create_file(FileKind::Secret, "key")].into();
    });
    let before = cluster.service(&app).clone();
    cluster.update(&app, |spec| {
        *spec = member("app", "migrate:completed");
        spec.endpoint = Some(publish(&[port(81, 81)]));
    });
    assert_eq!(cluster.service(&app).endpoint, before.endpoint);
    assert!(in_force_for_agents(cluster.service(&app)).contains_key(ALLOW));
    let (old, now) = (&before.spec.task, cluster.now);
    let removable = |cluster: &Cluster| {
        let (store, secret) = (&cluster.store, &old.container.secrets[0].file);
        [
            control::remove_network(store, &old.networks[0].network, now).is_ok(),
            control::remove_file(store, FileKind::Secret, secret, now).is_ok(),
        ]
    };
    assert_eq!(removable(&cluster), [false; 2]);
    end(&mut cluster, &migrate, TaskState::Complete);
    let endpoint = cluster.running(&app)[0].endpoint.clone().unwrap();
    assert_eq!(endpoint.ports, [port(81, 81)]);
    assert_eq!(removable(&cluster), [true; 2]);
}

#[test]
fn the_rollback_of_a_migration_does_not_release_the_new_application() {
    let (mut cluster, migrate, app) = held(|_, _| ());
    roll_back(&mut cluster, &migrate).unwrap();
    end(&mut cluster, &migrate, TaskState::Complete);
    let expected = format!("{MIGRATING}: it was rolled back");
    assert_eq!(reason(&cluster, &app), expected);
    let shown = cluster.service(&app).shown_update_status().unwrap();
    assert_eq!(
        (shown.state, shown.message),
        (UpdateState::Paused, expected)
    );
    image(&mut cluster, &migrate, "2");
    end(&mut cluster, &migrate, TaskState::Complete);
    assert_eq!(images(&cluster, &app), ["2"]);
}

#[test]
fn an_update_that_waits_replaces_restrictions_but_drops_none() {
    const POLICY: (&str, &str) = ("swarm.policy.allow.admin", "10.0.0.0/8");
    const LIST: (&str, &str) = ("swarm.traffic.allow.80", "10.0.0.0/8");
    const NARROWER: [(&str, &str); 2] = [
        ("swarm.policy.allow", "10.0.0.1"),
        ("swarm.traffic.allow", "10.0.0.1"),
    ];
    let owned = |pairs: &[(&str, &str)]| -> Labels {
        let pairs = pairs
            .iter()
            .map(|(name, value)| ((*name).into(), (*value).into()));
        pairs.collect()
    };
    for (published, wanted, expected) in [
        (81, &[][..], &[POLICY, LIST][..]),
        (80, &NARROWER, &NARROWER),
        (81, &NARROWER[1..], &[POLICY, LIST, NARROWER[1]]),
    ] {
        let (mut cluster, migrate, app) = held(|_, spec| {
            spec.endpoint = Some(publish(&[port(80, 80)]));
            spec.annotations.labels.extend(owned(&[POLICY, LIST]));
        });
        cluster.update(&app, |spec| {
            *spec = member("app", "migrate:completed");
            spec.task.container.image = "2".into();
            spec.endpoint = Some(publish(&[port(published, published)]));
            spec.annotations.labels.extend(owned(wanted));
        });
        assert_eq!(in_force_for_agents(cluster.service(&app)), owned(expected));
        end(&mut cluster, &migrate, TaskState::Complete);
        assert_eq!(in_force_for_agents(cluster.service(&app)), owned(wanted));
    }
}

#[test]
fn a_dependency_is_healthy_only_after_its_own_update_has_succeeded() {
    let mut cluster = swarm();
    let db = cluster.create(member("db", "")).unwrap();
    let app = cluster.create(member("app", "db:healthy")).unwrap();
    cluster.run();
    for (failure_action, new, detail) in [
        (FailureAction::Rollback, "bad", "was rolled back"),
        (FailureAction::Pause, "bad", "is paused"),
        (FailureAction::Pause, "good", "is in progress"),
    ] {
        cluster.update(&db, |spec| {
            spec.task.container.image = new.into();
            spec.update = Some(UpdateConfig {
                failure_action,
                monitor: 2 * WHILE,
                ..UpdateConfig::default()
            });
        });
        image(&mut cluster, &app, "2");
        cluster.pass(WHILE);
        let expected = format!("waiting for s_db to be healthy: its update {detail}");
        assert_eq!(reason(&cluster, &app), expected);
        assert_eq!(images(&cluster, &app), ["nginx:1"]);
    }
    cluster.pass(2 * WHILE);
    assert_eq!(images(&cluster, &app), ["2"]);
}

#[test]
fn a_release_label_keeps_yesterdays_job_from_releasing_todays_application() {
    let mut cluster = swarm();
    // The stack's own job is meant, and not this one.
    cluster.create(service_spec("migrate", 1)).unwrap();
    let migrate = cluster.create(job("migrate", "")).unwrap();
    cluster.create(service_spec("db", 1)).unwrap();
    cluster.run();
    end(&mut cluster, &migrate, TaskState::Complete);
    let mut spec = member("app", "db:healthy,migrate:completed");
    label(&mut spec, RELEASE, "2");
    let app = cluster.create(spec).unwrap();
    let differs = format!("{MIGRATING}: its label {RELEASE} differs");
    assert_eq!(reason(&cluster, &app), differs);
    cluster.update(&migrate, |spec| label(spec, RELEASE, "2"));
    cluster.run();
    assert_eq!(reason(&cluster, &app), MIGRATING);
    end(&mut cluster, &migrate, TaskState::Complete);
    assert_eq!(images(&cluster, &app), ["nginx:1"]);
}

#[test]
fn a_cycle_is_refused_in_a_request_in_a_race_and_in_a_rollback() {
    let mut cluster = swarm();
    let own = cluster.create(member("a", "a:healthy")).unwrap_err();
    let text = "label swarm.start.after: services would wait for each other: s_a -> s_a";
    assert_eq!(own.message, text);
    let a = cluster.create(member("a", "b:healthy")).unwrap();
    cluster.create(member("b", "c:healthy")).unwrap();
    let closing = cluster.create(member("c", "s_a:healthy")).unwrap_err();
    assert!(closing.message.ends_with(": s_c -> s_a -> s_b -> s_c"));
    let c = cluster.create(member("c", "")).unwrap();
    cluster.run();

    cluster.update(&a, |spec| {
        *spec = member("a", "");
        spec.task.container.image = "bad".into();
        spec.update = Some(UpdateConfig {
            failure_action: FailureAction::Rollback,
            ..UpdateConfig::default()
        });
    });
    let late = request(&cluster, &a, None).unwrap();
    cluster.update(&c, |spec| label(spec, AFTER, "a:healthy"));
    let lost = cluster.store.clone().apply(cluster.commits + 1, late);
    let cycle = "s_a -> s_b -> s_c -> s_a";
    assert!(
        ControlError::from(lost.unwrap_err())
            .message
            .ends_with(cycle)
    );
    assert!(request(&cluster, &a, None).is_err());
    cluster.run();
    let status = cluster.service(&a).update_status.clone().unwrap();
    assert_eq!(status.state, UpdateState::Paused);
    assert!(status.message.ends_with(cycle), "{}", status.message);
}

#[test]
fn a_condition_that_cannot_be_met_is_refused_by_name() {
    let mut cluster = swarm();
    cluster.create(member("db", "")).unwrap();
    cluster.create(job("migrate", "")).unwrap();
    let mut backup = job("backup", "db:healthy");
    label(&mut backup, "swarm.cron.schedule", "0 3 * * *");
    cluster.create(backup).unwrap();
    for (after, expected) in [
        ("db:completed", "it is not a job"),
        ("migrate:healthy", "it is a job"),
        ("backup:completed", "it is a cron job"),
    ] {
        let text = cluster.create(member("app", after)).unwrap_err().message;
        assert!(text.contains(&format!("{after}: {expected}")), "{text}");
    }
}

/// The message of the rollout's failure, which clients see as a paused update.
fn blocked(cluster: &Cluster, id: &ServiceId) -> Option<String> {
    let shown = cluster.service(id).shown_update_status();
    let paused = shown.filter(|it| it.state == UpdateState::Paused);
    paused.map(|it| it.message)
}

#[test]
fn a_dependency_that_is_not_restarted_blocks_until_it_is_updated() {
    let mut cluster = swarm();
    let mut spec = member("db", "");
    (spec.task.restart, spec.task.container.image) = (job("db", "").task.restart, "bad".into());
    let db = cluster.create(spec).unwrap();
    let app = cluster.create(member("app", "db:healthy")).unwrap();
    cluster.run();
    let expected = "waiting for s_db to be healthy: it has failed, and is not restarted";
    assert_eq!(blocked(&cluster, &app).unwrap(), expected);
    image(&mut cluster, &db, "good");
    cluster.pass(WHILE);
    assert_eq!(images(&cluster, &app), ["nginx:1"]);
}

#[test]
fn a_dependency_that_stays_missing_blocks_until_it_comes() {
    for (exists, expected) in [
        (false, "waiting for db to be healthy: it does not exist"),
        (true, "waiting for s_db to be healthy: it has no tasks"),
    ] {
        let mut cluster = swarm();
        let mut idle = member("db", "");
        idle.mode = ServiceMode::Replicated { replicas: 0 };
        let db = exists.then(|| cluster.create(idle).unwrap());
        let app = cluster.create(member("app", "db:healthy")).unwrap();
        cluster.pass(WHILE);
        assert_eq!(blocked(&cluster, &app), None);
        cluster.pass(WHILE);
        assert_eq!(blocked(&cluster, &app).unwrap(), expected);
        let commits = cluster.commits;
        cluster.pass(3 * WHILE);
        assert_eq!(cluster.commits, commits);
        match db {
            Some(db) => cluster.update(&db, |spec| *spec = member("db", "")),
            None => drop(cluster.create(member("db", "")).unwrap()),
        }
        cluster.pass(WHILE);
        assert_eq!(images(&cluster, &app), ["nginx:1"]);
    }
}
