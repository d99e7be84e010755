//! Hosts whose agents are stopped or stalled, while their containers run on.

use swarm_model::{
    assignments::Assignment,
    labels::node_wait::WAIT,
    types::{EndpointSpec, NodeState, PortConfig},
};

use super::*;
use crate::leader::{Left, SessionId};

fn labelled(mut spec: ServiceSpec, label: &str, value: &str) -> ServiceSpec {
    spec.annotations.labels.insert(label.into(), value.into());
    spec
}

fn published(mut spec: ServiceSpec) -> ServiceSpec {
    let port = PortConfig {
        target_port: 80,
        ..PortConfig::default()
    };
    spec.endpoint = Some(EndpointSpec {
        ports: [port].into(),
        ..EndpointSpec::default()
    });
    spec
}

impl World {
    fn stall(&mut self, node: &str) {
        self.cluster.silent.push(id(node));
        self.cluster.stalled.push(id(node));
    }

    fn close_session(&mut self, node: &str) {
        let Cluster {
            leader,
            store,
            uptime,
            ..
        } = &mut self.cluster;
        if leader.close_session(store, &id(node), &SessionId(node.into()), *uptime) {
            (self.cluster).send_report(&id(node), &Report::Left(Left::Closed));
        }
    }

    /// The nodes of the tasks that have started, and that no node has reported as ended.
    fn writers(&self, service: &ServiceId) -> Vec<String> {
        let tasks = self.cluster.store.tasks_of_service(service);
        let running = tasks.filter(|task| task.status.state == TaskState::Running);
        let mut nodes: Vec<String> = running.map(|task| task.node.as_str()[..2].into()).collect();
        nodes.sort();
        nodes
    }

    /// Whether n1 has n2 as a peer, and the number of tasks on n2 to which it sends connections.
    fn traffic_to_n2(&self) -> (bool, usize) {
        let assigned = assignments_for(&self.cluster.store, &id("n1"));
        let n2: NodeId = id("n2");
        let is_peer = |item: &Assignment| matches!(item, Assignment::Peer(peer) if peer.node == n2);
        let serves = |item: &&Assignment| matches!(item, Assignment::Endpoint(endpoint) if endpoint.node == n2 && endpoint.serving);
        (
            assigned.values().any(is_peer),
            assigned.values().filter(serves).count(),
        )
    }
}

#[test]
fn a_stalled_agent_has_the_time_of_a_stopped_one_and_a_lost_host_has_not() {
    let mut world = World::new();
    world.stall("n2");
    world.cluster.silent.push(id("n3"));

    world.wait(3);
    let states = |world: &World| ["n2", "n3"].map(|node| world.cluster.node_state(node));
    assert_eq!(states(&world), [NodeState::Disconnected, NodeState::Down]);
    world.wait(11);
    assert_eq!(states(&world), [NodeState::Disconnected, NodeState::Down]);
    world.wait(2);
    assert_eq!(states(&world), [NodeState::Down; 2]);

    assert_eq!(world.advice("node"), "systemctl restart swarm-agent");
    let stalled = world.cluster.store.node(&id::<NodeId>("n2")).unwrap();
    assert_eq!(
        stalled.status.message,
        "the host replies, its agent does not"
    );
}

#[test]
fn a_single_writer_of_shared_storage_is_not_replaced_until_the_advised_drain() {
    for spec in [
        on_share(program("db", "app")),
        with_bind(program("db", "app"), "/mnt/rows"),
    ] {
        let (mut world, db) = World::with(spec);
        world.stall("n2");
        world.close_session("n2");
        world.wait(60);
        assert_eq!(world.writers(&db), ["n2"]);
        assert_eq!(
            world.advice("service"),
            "swarm-manager node update --availability drain n2"
        );

        world.set("n2", Availability::Drain);
        assert_eq!(world.places(&db), ["n1"]);
    }
}

#[test]
fn neither_an_update_nor_a_new_deployment_nor_a_day_starts_a_second_writer() {
    let spec = on_share(program("db", "app"));
    let (mut world, db) = World::with(spec.clone());
    world.stall("n2");
    world.update(&db, |spec| spec.task.force_update += 1);
    world.wait(90);
    assert_eq!(world.writers(&db), ["n2"]);

    world.remove(&db);
    let again = world.create(spec);
    world.cluster.now = world.cluster.now + Duration::from_hours(25);
    world.wait(5);
    assert_eq!(world.writers(&again), NOWHERE);

    world.cluster.register("n2");
    world.wait(10);
    assert_eq!(
        [world.writers(&db).len(), world.writers(&again).len()],
        [0, 1]
    );
}

#[test]
fn the_writer_keeps_its_task_when_its_agent_returns() {
    let (mut world, db) = World::with(on_share(program("db", "app")));
    let task = world.cluster.running(&db)[0].id.clone();
    world.stall("n2");
    world.wait(60);

    world.cluster.register("n2");
    world.wait(10);
    assert_eq!(world.writers(&db), ["n2"]);
    assert_eq!(world.cluster.running(&db)[0].id, task);
}

#[test]
fn a_host_that_is_gone_fails_over_at_once_also_after_its_agent() {
    let (mut world, db) = World::with(on_share(program("db", "app")));
    world.cluster.silent.push(id("n2"));
    world.wait(4);
    assert_eq!(world.places(&db), ["n1"]);

    world.stall("n1");
    world.wait(60);
    world.cluster.stalled.clear();
    world.wait(16);
    assert_eq!(world.places(&db), ["n3"]);
}

#[test]
fn replicas_readers_and_services_that_have_opted_out_are_replaced_after_15_seconds() {
    let shared = || on_share(program("db", "app"));
    let mut reader = shared();
    reader.task.container.mounts[0].read_only = true;
    for spec in [
        reader,
        consenting(shared()),
        labelled(shared(), POLICY, "none"),
        labelled(shared(), POLICY, "cache"),
        labelled(shared(), WAIT, "0s"),
        with_bind(program("db", "app"), "/var/run/docker.sock"),
        program("db", "traefik"),
    ] {
        let (mut world, db) = World::with(spec.clone());
        world.stall("n2");
        world.wait(17);
        assert_eq!(world.places(&db), ["n1"], "{spec:?}");
    }

    for mut spec in [shared(), program("db", "app")] {
        scale(&mut spec, 2);
        let mut world = World::new();
        let db = world.create(spec);
        let lost = world.places(&db)[0].clone();
        world.stall(&lost);
        world.close_session(&lost);
        world.wait(17);
        assert!(!world.places(&db).contains(&lost));
        assert_eq!(world.places(&db).len(), 2);
    }
}

#[test]
fn status_does_not_call_a_task_ended_whose_host_replies() {
    let (mut world, _) = World::with(postgres("db"));
    world.stall("n2");
    world.wait(60);

    let Cluster { store, now, .. } = &world.cluster;
    let found = control::findings(store, &control::Observations::default(), *now);
    let summaries: Vec<&str> = found.problems.iter().map(|it| &*it.summary).collect();
    for expected in [
        "0 of 1 replicas are known to run",
        "its home n2 has no agent, and its task may still run there",
    ] {
        assert!(summaries.contains(&expected), "{summaries:?}");
    }
}

#[test]
fn only_the_tasks_that_wait_for_their_data_keep_their_traffic() {
    let (mut world, db) = World::with(published(postgres("db")));
    world.create(on("n2", published(service_spec("web", 1))));
    assert_eq!(world.traffic_to_n2(), (true, 2));

    world.stall("n2");
    world.wait(60);
    assert_eq!(world.traffic_to_n2(), (true, 1));

    // Peers probe a node at its own address, and would blame a firewall for the silence.
    let is_probed = |item: &Assignment| matches!(item, Assignment::Endpoint(endpoint) if endpoint.node == id("n2") && endpoint.task.is_none());
    let assigned = assignments_for(&world.cluster.store, &id("n1"));
    assert!(!assigned.values().any(is_probed));

    world.remove(&db);
    world.wait(10);
    assert_eq!(world.traffic_to_n2(), (false, 0));
}

#[test]
fn a_connection_that_times_out_is_no_sign_of_a_living_host() {
    let mut world = World::new();
    let mut cluster = world.cluster.store.cluster().unwrap().clone();
    cluster.spec.heartbeat_period = Duration::from_mins(1);
    let version = cluster.meta.version;
    let change = Transaction::new(world.cluster.now).put(Object::Cluster(cluster), version);
    world.cluster.commit(change);
    world.wait(1);

    world.cluster.silent.push(id("n2"));
    world.wait(10);
    world.close_session("n2");
    assert_eq!(world.cluster.node_state("n2"), NodeState::Ready);
    world.wait(21);
    assert_eq!(world.cluster.node_state("n2"), NodeState::Down);
}
