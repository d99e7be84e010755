//! A database on the worker `n2`, whose agent is of release 0.5.0.

use alloc::vec::Vec;
use core::time::Duration;

use swarm_model::{
    error::{Code, ControlError},
    floor,
    id::{NodeId, ServiceId, TaskId},
    requests::{REJOIN_GRACE, VolumeChange},
    types::{
        Availability, BindMount, FeatureLevel, Mount, MountKind, Node, NodeDescription, NodeState,
        Role, ServiceSpec, TaskState,
    },
};

use crate::{
    control::{self, Observations},
    fixtures::{id, node, service_spec},
    leader::Leader,
    testing::{Cluster, new_node},
    volumes::tests::{World, database},
};

const SECOND: Duration = Duration::from_secs(1);
/// The time that a refused node has with the default heartbeat period.
const GRACE: Duration = Duration::from_mins(1);
const REFUSAL: &str = "n2 runs 0.5.0: upgrade it to 0.6.0 first, or stop the whole swarm and reboot each host with this version";

/// A swarm whose first leader of this release has just been elected, and the database's only task.
fn upgraded_swarm() -> (Cluster, ServiceId, TaskId) {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    cluster.edit_node("n1", |node| node.spec.availability = Availability::Pause);
    let database = cluster.create(database_spec()).unwrap();
    cluster.run();
    cluster.edit_node("n1", |node| node.spec.availability = Availability::Active);
    cluster.edit_node("n2", |node| node.description = Some(old_agent("n2")));

    cluster.silent.push(id("n2"));
    let last_contact = cluster.uptime;
    elect(&mut cluster, Some(last_contact));
    let task = cluster.running(&database)[0].id.clone();
    (cluster, database, task)
}

/// A service whose tasks must not run beside each other. A bind mount ties it to no node.
fn database_spec() -> ServiceSpec {
    let directory = BindMount {
        source: "/srv".into(),
        ..BindMount::default()
    };
    let mut spec = service_spec("db", 1);
    spec.task.container.mounts.push(Mount {
        target: "/data".into(),
        read_only: false,
        kind: MountKind::Bind(directory),
    });
    spec
}

fn elect(cluster: &mut Cluster, predecessor: Option<Duration>) {
    cluster.leader = Leader::new(cluster.uptime, predecessor);
    cluster.register("n1");
    cluster.run();
}

fn old_agent(name: &str) -> NodeDescription {
    NodeDescription {
        engine_version: "0.5.0".into(),
        feature_level: FeatureLevel(5),
        ..node(name).description.unwrap()
    }
}

fn ask(cluster: &mut Cluster, name: &str) -> ControlError {
    let description = old_agent(name);
    let leader = &mut cluster.leader;
    let checked = leader.check_release(&cluster.store, &id(name), &description, cluster.uptime);
    checked.unwrap_err()
}

/// Lets time pass, in which the agent of `n2` asks for a session once a second.
fn keep_asking(cluster: &mut Cluster, seconds: u32) {
    for _ in 0..seconds {
        assert_eq!(ask(cluster, "n2").message, REFUSAL);
        cluster.pass(SECOND);
    }
}

fn stored<'a>(cluster: &'a Cluster, name: &str) -> &'a Node {
    cluster.store.node(&id::<NodeId>(name)).unwrap()
}

/// The tasks whose containers run, as far as the managers know.
fn containers(cluster: &Cluster) -> Vec<TaskId> {
    let tasks = cluster.store.tasks();
    let running = tasks.filter(|task| task.status.state == TaskState::Running);
    running.map(|task| task.id.clone()).collect()
}

#[test]
fn a_refused_node_keeps_its_tasks_gets_no_new_ones_and_costs_one_write() {
    let (mut cluster, _database, task) = upgraded_swarm();
    let commits = cluster.commits;

    keep_asking(&mut cluster, 300);
    assert_eq!(cluster.commits, commits + 1);
    assert_eq!(cluster.node_state("n2"), NodeState::Disconnected);
    assert_eq!(containers(&cluster), [task]);

    let web = cluster.create(service_spec("web", 2)).unwrap();
    cluster.run();
    let tasks = cluster.running(&web);
    let nodes: Vec<NodeId> = tasks.iter().map(|task| task.node.clone()).collect();
    assert_eq!(nodes, [id("n1"), id("n1")]);
}

#[test]
fn status_names_a_refused_node_at_once() {
    let (mut cluster, ..) = upgraded_swarm();
    keep_asking(&mut cluster, 1);

    let seen = Observations {
        nodes: cluster.store.nodes().cloned().collect(),
        ..Observations::default()
    };
    let problems = control::findings(&cluster.store, &seen, cluster.now).problems;
    let problem = problems
        .iter()
        .find(|problem| problem.name == "n2")
        .unwrap();
    assert_eq!(problem.summary, "its release is too old, so it is refused");
    assert_eq!(problem.public_cause, REFUSAL);
    assert!(problem.is_error);
}

#[test]
fn a_refused_node_keeps_its_tasks_through_elections() {
    let (mut cluster, _database, task) = upgraded_swarm();
    keep_asking(&mut cluster, 1);

    for follows_at_once in [true, false, false] {
        let predecessor = follows_at_once.then_some(cluster.uptime);
        elect(&mut cluster, predecessor);
        cluster.pass(GRACE.saturating_sub(SECOND));
        assert!(floor::is_refused(stored(&cluster, "n2")));
        assert_eq!(containers(&cluster), core::slice::from_ref(&task));
    }
}

#[test]
fn a_refused_node_that_stops_asking_is_down_and_loses_its_tasks() {
    let (mut cluster, database, _task) = upgraded_swarm();
    keep_asking(&mut cluster, 1);

    cluster.pass(GRACE + 10 * SECOND);
    assert_eq!(cluster.node_state("n2"), NodeState::Down);
    assert!(!floor::is_refused(stored(&cluster, "n2")));
    let tasks = cluster.running(&database);
    assert!(tasks.iter().any(|task| task.node == id("n1")));
}

#[test]
fn an_upgraded_node_goes_on_with_its_tasks() {
    let (mut cluster, _database, task) = upgraded_swarm();
    keep_asking(&mut cluster, 30);

    cluster.register("n2");
    cluster.pass(2 * GRACE);
    assert_eq!(cluster.node_state("n2"), NodeState::Ready);
    assert!(!floor::is_refused(stored(&cluster, "n2")));
    assert_eq!(containers(&cluster), [task]);
}

#[test]
fn an_agent_that_refuses_the_older_data_path_keeps_the_tasks_of_its_node() {
    let (mut cluster, _database, task) = upgraded_swarm();

    for _ in 0..300 {
        let leader = &mut cluster.leader;
        leader.starting(&cluster.store, &id("n2"), cluster.uptime);
        cluster.pass(SECOND);
    }
    assert_eq!(containers(&cluster), [task]);
}

#[test]
fn neither_an_update_nor_a_drain_starts_a_database_beside_that_of_a_refused_node() {
    let changes: [fn(&mut Cluster, &ServiceId); 2] = [
        |cluster, database| cluster.update(database, |spec| spec.task.force_update += 1),
        |cluster, _database| {
            cluster.edit_node("n2", |node| node.spec.availability = Availability::Drain);
        },
    ];
    for change in changes {
        let (mut cluster, database, task) = upgraded_swarm();
        keep_asking(&mut cluster, 1);

        change(&mut cluster, &database);
        keep_asking(&mut cluster, 300);
        assert_eq!(containers(&cluster), core::slice::from_ref(&task));

        cluster.register("n2");
        cluster.pass(10 * SECOND);
        let after_upgrade = containers(&cluster);
        assert_eq!(after_upgrade.len(), 1);
        assert_ne!(after_upgrade, [task]);
    }
}

#[test]
fn a_worker_of_a_restored_swarm_keeps_its_tasks_beyond_the_time_to_rejoin() {
    let (mut cluster, _database, task) = upgraded_swarm();
    let manager = new_node("n3", Role::Manager);
    cluster.commit(control::restore(&cluster.store, manager, cluster.now).unwrap());
    cluster.silent.push(id("n1"));
    cluster.leader = Leader::new(cluster.uptime, None);
    cluster.register("n3");

    keep_asking(
        &mut cluster,
        u32::try_from(2 * REJOIN_GRACE.as_secs()).unwrap(),
    );
    assert_eq!(containers(&cluster), [task]);
}

#[test]
fn a_node_that_was_down_or_has_just_joined_is_named_too() {
    let (mut cluster, ..) = upgraded_swarm();
    cluster.pass(GRACE);
    assert_eq!(cluster.node_state("n2"), NodeState::Down);
    let joined = control::add_node(&cluster.store, new_node("n3", Role::Worker), cluster.now);
    cluster.commit(joined.unwrap());
    cluster.silent.push(id("n3"));

    for name in ["n2", "n3"] {
        ask(&mut cluster, name);
        cluster.pass(SECOND);
        let node = stored(&cluster, name);
        assert!(floor::is_refused(node));
        assert_eq!(node.description.as_ref().unwrap().hostname, name);
    }
    assert_eq!(ask(&mut cluster, "n4").code, Code::NotFound);
}

#[test]
fn an_old_copy_of_a_node_does_not_disturb_its_session() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let commits = cluster.commits;

    keep_asking(&mut cluster, 10);
    assert_eq!(cluster.commits, commits);
}

#[test]
fn a_move_from_a_refused_node_is_refused_with_the_upgrade_step() {
    let (mut world, _database) = World::with(database("db", "keep"));
    let cluster = &mut world.cluster;
    cluster.silent.push(id("n2"));
    let last_contact = cluster.uptime;
    elect(cluster, Some(last_contact));
    keep_asking(cluster, 5);

    let refusal = world.change(&VolumeChange::Move("n1".into())).unwrap_err();
    assert!(refusal.message.contains(REFUSAL), "{refusal}");
    assert_eq!(world.volume().moving, None);
}
