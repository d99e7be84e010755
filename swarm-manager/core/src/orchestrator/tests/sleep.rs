//! Idle services sleep.

use swarm_model::{
    labels::{sleep::AFTER, start},
    requests::VolumeChange,
    types::{NetworkDriver, ServiceSpec, SleepPhase},
};

use self::SleepPhase::{Asleep, Awake, Checking, Draining, Failed, Waking};
use super::*;
use crate::{
    control::{Observations, findings, task_counts},
    fixtures::{network_spec, port, publish},
    volumes::tests::{World, constrain, database},
};

fn sleeper(mut spec: ServiceSpec) -> ServiceSpec {
    spec.annotations.labels.insert(AFTER.into(), "20s".into());
    spec.endpoint = Some(publish(&[port(8080, 80)]));
    spec
}

fn with(change: impl FnOnce(&mut ServiceSpec)) -> (Cluster, ServiceId) {
    let (mut cluster, mut spec) = (Cluster::new(&["n1", "n2"]), sleeper(service_spec("web", 2)));
    change(&mut spec);
    let id = cluster.create(spec).unwrap();
    cluster.run();
    (cluster, id)
}

fn asleep(change: impl FnOnce(&mut ServiceSpec)) -> (Cluster, ServiceId) {
    let (mut cluster, web) = with(change);
    assert_eq!(after(&mut cluster, &web, 21), (Asleep, 0));
    (cluster, web)
}

/// The phase and the number of running tasks after some seconds.
fn after(cluster: &mut Cluster, id: &ServiceId, seconds: u32) -> (SleepPhase, usize) {
    cluster.pass(seconds * SECOND);
    cluster.run();
    (phase(cluster, id), cluster.running(id).len())
}

fn phase(cluster: &Cluster, id: &ServiceId) -> SleepPhase {
    cluster.service(id).sleep_phase().unwrap()
}

fn connect(cluster: &mut Cluster) {
    cluster.report_use(&id("n2"), Some("192.0.2.7"));
    cluster.settle();
}

fn problems(cluster: &Cluster) -> Vec<String> {
    let seen = Observations {
        nodes: cluster.store.nodes().cloned().collect(),
        ..Observations::default()
    };
    let all = findings(&cluster.store, &seen, cluster.now).problems;
    let own = all.into_iter().filter(|it| it.name == "web");
    own.map(|it| alloc::format!("{}: {}", it.kind, it.cause))
        .collect()
}

/// A service in this phase, for which the second node has yet to report.
fn closing(until: SleepPhase) -> (Cluster, ServiceId) {
    let (mut cluster, web) = with(|_| {});
    cluster.pass(19 * SECOND);
    cluster.stuck.push(id("n2"));
    assert_eq!(after(&mut cluster, &web, 2), (Draining, 2));
    if until == Checking {
        cluster.report_use(&id("n2"), None);
        assert_eq!(after(&mut cluster, &web, 0), (Checking, 2));
    }
    (cluster, web)
}

#[test]
fn an_idle_service_sleeps_with_its_specification_until_a_client_comes() {
    let (mut cluster, web) = with(|_| {});
    let (before, commits) = (cluster.service(&web).clone(), cluster.commits);
    assert_eq!(after(&mut cluster, &web, 19), (Awake, 2));
    assert_eq!(cluster.commits, commits, "reports are not written");
    assert_eq!(after(&mut cluster, &web, 300), (Asleep, 0));
    let counts = task_counts(&cluster.store, cluster.service(&web), cluster.now);
    assert_eq!((counts.desired, problems(&cluster).len()), (0, 0));

    cluster.change_leader();
    connect(&mut cluster);
    connect(&mut cluster);
    assert_eq!(
        (phase(&cluster, &web), problems(&cluster).len()),
        (Waking, 0)
    );
    assert_eq!(after(&mut cluster, &web, 0), (Awake, 2));
    let service = cluster.service(&web);
    assert_eq!((&service.spec, service.spec_version), (&before.spec, 1));
    assert!(service.meta.has_spec_of(before.meta.version));
    assert_eq!(service.decisions.len(), 2);
    assert_eq!(service.decisions[1].message, "woken by 192.0.2.7");
}

#[test]
fn the_ports_that_were_open_before_a_sleep_are_held_for_the_minute_of_the_wake() {
    let (mut cluster, web) = asleep(|_| {});
    let held = |cluster: &Cluster| cluster.service(&web).sleep.clone().unwrap().held_ports;
    cluster.change_leader();
    assert_eq!(after(&mut cluster, &web, 300), (Asleep, 0));

    connect(&mut cluster);
    cluster.busy.push(id("n2"));
    assert_eq!(after(&mut cluster, &web, 59), (Awake, 2));
    assert_eq!(held(&cluster), [80, 9100]);

    assert_eq!(after(&mut cluster, &web, 2), (Awake, 2));
    assert_eq!(held(&cluster), [0; 0]);
}

#[test]
fn use_a_missing_report_and_an_election_keep_a_service_awake() {
    let (mut cluster, web) = with(|_| {});
    cluster.busy.push(id("n2"));
    assert_eq!(after(&mut cluster, &web, 60), (Awake, 2));
    cluster.stuck = core::mem::take(&mut cluster.busy);
    let commits = cluster.commits;
    assert_eq!(after(&mut cluster, &web, 60), (Awake, 2));
    assert_eq!(cluster.commits, commits);
    cluster.stuck.clear();
    cluster.change_leader();
    assert_eq!(after(&mut cluster, &web, 19), (Awake, 2));
    assert_eq!(after(&mut cluster, &web, 2), (Asleep, 0));
}

#[test]
fn a_node_that_is_down_keeps_nothing_awake() {
    let (mut cluster, web) = with(|_| {});
    cluster.silent.push(id("n2"));
    assert_eq!(after(&mut cluster, &web, 60).0, Asleep);
}

#[test]
fn a_client_an_open_connection_or_a_late_node_reopens_a_closing_service_with_its_tasks() {
    let disturbances: [fn(&mut Cluster); 3] = [
        connect,
        |it| it.busy.push(id("n1")),
        |it| it.pass(10 * SECOND),
    ];
    for until in [Draining, Checking] {
        for disturb in disturbances {
            let (mut cluster, web) = closing(until);
            disturb(&mut cluster);
            assert_eq!(after(&mut cluster, &web, 0), (Awake, 2));
            assert_eq!(cluster.tasks_made, 2);
        }
    }
}

#[test]
fn a_new_task_waits_for_the_one_that_the_sleep_has_stopped() {
    let (mut cluster, web) = closing(Checking);
    cluster.report_use(&id("n2"), None);
    cluster.settle();
    for node in ["n1", "n2"] {
        cluster.leader.programmed(&id(node), cluster.store.index());
    }
    cluster.settle();
    connect(&mut cluster);
    let table = cluster.table(&web);
    let states: Vec<_> = table
        .iter()
        .map(|it| it.split(' ').nth(2).unwrap())
        .collect();
    assert_eq!(states, ["running/shutdown", "assigned/ready"].repeat(2));
    assert_eq!(after(&mut cluster, &web, 0), (Awake, 2));
}

#[test]
fn a_wake_that_fails_is_a_problem_until_a_task_runs() {
    let (mut cluster, web) = asleep(|_| {});
    for node in ["n1", "n2"] {
        cluster.edit_node(node, |it| it.spec.availability = Availability::Pause);
    }
    connect(&mut cluster);
    assert_eq!(after(&mut cluster, &web, 59), (Waking, 0));
    assert_eq!(after(&mut cluster, &web, 2), (Failed, 0));
    assert!(
        problems(&cluster)
            .concat()
            .starts_with("wake-failed: no suitable node")
    );
    cluster.edit_node("n1", |it| it.spec.availability = Availability::Active);
    assert_eq!(after(&mut cluster, &web, 1), (Awake, 2));
    assert_eq!(problems(&cluster), [""; 0]);
}

#[test]
fn a_service_with_a_missing_replica_stays_awake() {
    let (mut cluster, web) = with(|it| constrain(it, "nowhere"));
    assert_eq!(after(&mut cluster, &web, 100), (Awake, 0));
}

#[test]
fn wakes_use_up_no_restart_attempts() {
    let (mut cluster, web) = asleep(|it| it.task.restart.get_or_insert_default().max_attempts = 1);
    for _ in 0..3 {
        connect(&mut cluster);
        cluster.run();
        let task = cluster.running(&web)[0].id.clone();
        cluster.report(&task, TaskState::Failed, "exit 1");
        assert_eq!(after(&mut cluster, &web, 10), (Awake, 2));
        assert_eq!(after(&mut cluster, &web, 30), (Asleep, 0));
    }
}

#[test]
fn an_update_wakes_and_a_broken_one_is_rolled_back() {
    let (mut cluster, web) = asleep(|it| {
        it.update.get_or_insert_default().failure_action = FailureAction::Rollback;
    });
    cluster.conduct = |task, _| match task.spec.container.image.as_str() {
        "broken" => TaskState::Rejected,
        _ => task.desired_state,
    };
    cluster.update(&web, |it| it.task.container.image = "broken".into());
    assert_eq!(after(&mut cluster, &web, 15), (Awake, 2));
    let status = cluster.service(&web).update_status.clone().unwrap();
    assert_eq!(status.state, UpdateState::RollbackCompleted);
}

#[test]
fn the_client_of_an_update_can_watch_its_tasks_for_the_whole_monitor() {
    let (mut cluster, web) = with(|it| it.update.get_or_insert_default().monitor = 60 * SECOND);
    assert_eq!(after(&mut cluster, &web, 64), (Awake, 2));
    assert_eq!(after(&mut cluster, &web, 2), (Asleep, 0));
    connect(&mut cluster);
    assert_eq!(after(&mut cluster, &web, 22), (Asleep, 0));
}

#[test]
fn a_service_stays_awake_while_dockers_client_watches_the_others_of_its_stack() {
    let in_stack = |spec: &mut ServiceSpec| {
        let labels = &mut spec.annotations.labels;
        labels.insert("com.docker.stack.namespace".into(), "shop".into());
    };
    let (mut cluster, web) = with(in_stack);
    cluster.conduct = |task, _| task.desired_state.min(TaskState::Preparing);
    for name in ["a", "b", "c", "d"] {
        let mut spec = service_spec(name, 1);
        in_stack(&mut spec);
        cluster.create(spec).unwrap();
    }
    assert_eq!(after(&mut cluster, &web, 100), (Awake, 2));
    cluster.conduct = crate::testing::healthy;
    assert_eq!(after(&mut cluster, &web, 30), (Awake, 2));
    assert_eq!(after(&mut cluster, &web, 8), (Asleep, 0));
}

#[test]
fn a_slow_starter_waits_for_the_next_retransmission_of_its_client() {
    let (mut cluster, web) = asleep(|_| {});
    cluster.conduct = |task, _| task.desired_state.min(TaskState::Starting);
    connect(&mut cluster);
    assert_eq!(after(&mut cluster, &web, 36), (Waking, 0));
    cluster.conduct = crate::testing::healthy;
    assert_eq!(after(&mut cluster, &web, 38), (Awake, 2));
    assert_eq!(after(&mut cluster, &web, 6), (Asleep, 0));
}

#[test]
fn a_volume_of_the_image_keeps_a_service_awake_and_is_named() {
    let (mut cluster, web) = with(|_| {});
    let mut task = cluster.running(&web)[0].clone();
    let container = task.status.container.get_or_insert_default();
    (container.image_volume, container.image_volume_path) = (true, "/data".into());
    let report = crate::leader::Report::Tasks([(task.id, task.status)].into());
    cluster.send_report(&task.node, &report);
    assert_eq!(after(&mut cluster, &web, 100), (Awake, 2));
    let named = "ignored-label: the image's VOLUME /data would be empty";
    assert!(problems(&cluster).concat().starts_with(named));
}

#[test]
fn without_replicas_a_service_stays_off_and_without_the_label_it_stays_on() {
    let (mut cluster, web) = asleep(|_| {});
    set_replicas(&mut cluster, &web, 0);
    assert_eq!(cluster.service(&web).sleep, None);
    set_replicas(&mut cluster, &web, 1);
    assert_eq!(after(&mut cluster, &web, 30), (Asleep, 0));
    cluster.update(&web, |it| it.annotations.labels.clear());
    cluster.pass(60 * SECOND);
    assert_eq!(cluster.service(&web).sleep, None);
    assert_eq!(cluster.running(&web).len(), 1);
}

#[test]
fn a_rollout_wakes_the_service_that_it_waits_for() {
    let (mut cluster, web) = asleep(|_| {});
    let mut spec = service_spec("app", 1);
    spec.annotations
        .labels
        .insert(start::AFTER.into(), "web:healthy".into());
    let app = cluster.create(spec).unwrap();
    assert_eq!(after(&mut cluster, &web, 1), (Awake, 2));
    assert_eq!(cluster.running(&app).len(), 1);
    assert_eq!(after(&mut cluster, &web, 22), (Asleep, 0));
}

#[test]
fn a_service_on_a_network_that_bypasses_the_data_path_cannot_sleep() {
    let mut cluster = Cluster::new(&["n1"]);
    let network = cluster.create_network("lan");
    let mut stored = cluster.store.network(&network).unwrap().clone();
    stored.spec = swarm_model::types::NetworkSpec {
        driver: NetworkDriver::Ipvlan,
        ..network_spec("lan")
    };
    let (version, object) = (
        stored.meta.version,
        swarm_model::store::Object::Network(stored),
    );
    cluster.commit(swarm_model::store::Transaction::new(cluster.now).put(object, version));
    let mut spec = sleeper(service_spec("web", 1));
    spec.task.networks.push(attach(&network));
    let refusal = cluster.create(spec).unwrap_err().message;
    assert!(refusal.contains("cannot sleep") && refusal.contains("ipvlan network lan"));
}

#[test]
fn a_wake_waits_for_room_where_its_data_is() {
    let mut spec = sleeper(database("db", ""));
    let reserve = |spec: &mut ServiceSpec| {
        spec.task.resources.reservations.nano_cpus = 3_000_000_000;
    };
    reserve(&mut spec);
    let (mut world, db) = World::under_none(spec);
    world.wait(30);
    let mut rival = service_spec("rival", 1);
    reserve(&mut rival);
    constrain(&mut rival, "n2");
    let rival = world.create(rival);
    connect(&mut world.cluster);
    world.wait(90);
    assert!(
        world
            .errors(&db)
            .concat()
            .contains("which has insufficient resources")
    );
    world.set("n2", Availability::Pause);
    world.remove(&rival);
    assert_eq!(world.places(&db), ["n2"]);
}

#[test]
fn the_volume_of_a_sleeping_service_moves_without_waking_it() {
    let (mut world, db) = World::with(sleeper(database("db", "move")));
    world.wait(30);
    world.change(&VolumeChange::Move("n3".into())).unwrap();
    world.wait(5);
    assert_eq!(
        (&world.volume().node, &world.volume().moving),
        (&id("n3"), &None)
    );
    assert_eq!(phase(&world.cluster, &db), Asleep);
    connect(&mut world.cluster);
    world.run();
    assert_eq!(world.places(&db), ["n3"]);
}
