//! Graceful stops: the nodes that may send a task connections stop that before the task is stopped.

use super::*;
use crate::fixtures::{port, publish};

/// A service on a network, with a running task for each node.
fn serving(nodes: &[&str]) -> (Cluster, ServiceId) {
    let mut cluster = Cluster::new(nodes);
    let service = serve(&mut cluster, "web", nodes);
    (cluster, service)
}

/// A service on a network of its own, with a task on each of these nodes.
fn serve(cluster: &mut Cluster, name: &str, nodes: &[&str]) -> ServiceId {
    let network = cluster.create_network(name);
    let mut spec = service_spec(name, u64::try_from(nodes.len()).unwrap());
    spec.task.networks = [attach(&network)].into();
    if let [node] = nodes {
        spec.task.placement.constraints = [alloc::format!("node.hostname=={node}")].into();
    }
    let service = cluster.create(spec).unwrap();
    cluster.run();
    service
}

/// Reports that a node has programmed the present state of the store.
fn program(cluster: &mut Cluster, name: &str) {
    let index = cluster.store.index();
    cluster.leader.programmed(&id(name), index);
    cluster.settle();
}

/// A task with addresses is stopped only after every node on its network has programmed that it
/// drains.
#[test]
fn a_serving_task_drains_until_the_nodes_have_programmed_it() {
    let (mut cluster, service) = serving(&["n1", "n2"]);
    let before = cluster.store.index();
    set_replicas(&mut cluster, &service, 1);
    let draining = [
        "1 n1 running/running v1",
        "2 n2 running/running v1 draining",
    ];
    assert_eq!(cluster.table(&service), draining);
    program(&mut cluster, "n1");
    cluster.leader.programmed(&id("n2"), before);
    cluster.now = cluster.now + SECOND;
    cluster.settle();
    assert_eq!(cluster.table(&service), draining, "n2 has an older state");
    program(&mut cluster, "n2");
    assert_eq!(
        cluster.table(&service),
        ["1 n1 running/running v1", "2 n2 running/remove v1 draining"]
    );
}

/// Every node carries published ports, and only nodes with a task on it carry another network.
#[test]
fn only_nodes_that_may_send_connections_are_waited_for() {
    let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
    let private = serve(&mut cluster, "private", &["n1"]);
    let mut spec = service_spec("public", 1);
    spec.endpoint = Some(publish(&[port(8080, 80)]));
    let public = cluster.create(spec).unwrap();
    cluster.run();
    for service in [&private, &public] {
        set_replicas(&mut cluster, service, 0);
    }
    program(&mut cluster, "n1");
    assert_eq!(cluster.table(&private), ["1 n1 running/remove v1 draining"]);
    let waits = |cluster: &Cluster| cluster.table(&public)[0].contains("running/running");
    assert!(waits(&cluster));
    program(&mut cluster, "n2");
    assert!(waits(&cluster));
    program(&mut cluster, "n3");
    assert!(!waits(&cluster));
}

#[test]
fn the_wait_is_bounded_and_the_late_nodes_are_named() {
    let (mut cluster, service) = serving(&["n1", "n2"]);
    cluster.stuck = [id("n1")].into();
    cluster.update(&service, |spec| spec.task.force_update = 1);
    cluster.pass(9 * SECOND);
    assert_eq!(cluster.running(&service).len(), 2);
    cluster.pass(2 * SECOND);
    let texts = cluster.store.tasks().map(|task| task.status.err.as_str());
    let texts: Vec<&str> = texts.filter(|text| !text.is_empty()).collect();
    let text = "stopped while it may still have got new connections from n1";
    assert_eq!(texts, [text], "also after the agent has reported the end");
}

#[test]
fn a_node_that_is_down_is_not_waited_for() {
    let (mut cluster, service) = serving(&["n1", "n2", "n3"]);
    cluster.silent.push(id("n3"));
    cluster.pass(3 * SECOND);
    set_replicas(&mut cluster, &service, 1);
    cluster.run();
    assert_eq!(cluster.running(&service).len(), 1);
    let wanted = cluster.table(&service);
    assert!(
        wanted.iter().all(|line| !line.ends_with("draining")),
        "{wanted:?}"
    );
}

#[test]
fn draining_can_be_taken_back() {
    let (mut cluster, service) = serving(&["n1", "n2"]);
    set_replicas(&mut cluster, &service, 1);
    assert_eq!(
        cluster.table(&service)[1],
        "2 n2 running/running v1 draining"
    );
    set_replicas(&mut cluster, &service, 2);
    assert_eq!(cluster.table(&service)[1], "2 n2 running/running v1");
    set_replicas(&mut cluster, &service, 1);
    cluster.run();
    assert_eq!(cluster.table(&service), ["1 n1 running/running v1"]);
}

/// The service's addresses are gone at once, but the nodes have to learn that before the tasks end.
#[test]
fn the_tasks_of_a_removed_service_drain_as_well() {
    let (mut cluster, service) = serving(&["n1"]);
    let transaction = control::remove_service(&cluster.store, &service, cluster.now).unwrap();
    cluster.commit(transaction);
    cluster.settle();
    assert_eq!(
        cluster.table(&service),
        ["1 n1 running/running v1 draining"]
    );
    program(&mut cluster, "n1");
    assert_eq!(cluster.table(&service), ["1 n1 running/remove v1 draining"]);
    cluster.run();
    assert!(cluster.table(&service).is_empty());
}

#[test]
fn removing_a_service_takes_its_tasks_with_it() {
    let (mut cluster, id) = started(&["n1"], 2);
    let transaction = control::remove_service(&cluster.store, &id, cluster.now).unwrap();
    cluster.commit(transaction);
    cluster.settle();
    assert_eq!(
        cluster.table(&id),
        ["1 n1 running/remove v1", "2 n1 running/remove v1"]
    );
    cluster.run();
    assert!(cluster.table(&id).is_empty());
}

/// A draining task still has the desired state Running. Its replacement must wait for it all the
/// same.
#[test]
fn stop_first_waits_for_a_task_that_still_drains() {
    let (mut cluster, service) = serving(&["n1"]);
    cluster.stuck.push(id::<NodeId>("n1"));
    update_with(&mut cluster, &service, UpdateConfig::default());
    cluster.run();
    assert_eq!(
        cluster.table(&service),
        ["1 n1 running/running v1 draining", "1 n1 ready/ready v2"]
    );
}

/// The pause takes the first write of the old task's end back. Its replacement was made already.
#[test]
fn an_update_that_is_paused_while_a_task_drains_leaves_one_task_in_each_slot() {
    let (mut cluster, id) = serving(&["n1", "n2"]);
    cluster.stuck.push(self::id::<NodeId>("n2"));
    cluster.update(&id, |spec| spec.task.force_update += 1);
    cluster.pass(12 * SECOND);
    let moved = cluster
        .running(&id)
        .into_iter()
        .find(|task| task.spec_version == 2);
    let moved = moved.unwrap().id.clone();
    assert!(cluster.table(&id)[2].ends_with("draining"));
    cluster.report(&moved, TaskState::Failed, "exit 1");
    cluster.pass(30 * SECOND);
    let state = cluster.service(&id).update_status.as_ref().unwrap().state;
    assert_eq!(state, UpdateState::Paused);
    let running = cluster.running(&id);
    let running = running
        .into_iter()
        .map(|task| (task.slot, task.spec_version));
    assert_eq!(running.collect::<Vec<_>>(), [(1, 2), (2, 1)]);
}

#[test]
fn a_service_says_how_long_its_tasks_wait_for_late_nodes() {
    for (timeout, seconds, waits) in [("0s", 0, false), ("1m", 59, true), ("1m", 60, false)] {
        let mut cluster = Cluster::new(&["n1"]);
        let mut spec = service_spec("web", 1);
        spec.endpoint = Some(publish(&[port(8080, 80)]));
        spec.annotations.labels = [("swarm.traffic.drain-timeout".into(), timeout.into())].into();
        let service = cluster.create(spec).unwrap();
        cluster.run();
        set_replicas(&mut cluster, &service, 0);
        cluster.now = cluster.now + SECOND * seconds;
        cluster.uptime += SECOND * seconds;
        cluster.settle();
        let table = cluster.table(&service);
        assert_eq!(
            table[0].contains("running/running"),
            waits,
            "{timeout}: {table:?}"
        );
    }
}

#[test]
fn a_clock_that_is_set_neither_shortens_nor_lengthens_the_wait() {
    for seconds in [-3600, 3600] {
        let (mut cluster, service) = serving(&["n1", "n2"]);
        cluster.stuck = [id("n1")].into();
        set_replicas(&mut cluster, &service, 1);
        cluster.set_clock(seconds);
        // Any change of the service makes the leader reconcile it.
        set_replicas(&mut cluster, &service, 1);
        cluster.pass(9 * SECOND);
        assert_eq!(cluster.running(&service).len(), 2, "{seconds}");
        cluster.pass(2 * SECOND);
        assert_eq!(cluster.running(&service).len(), 1, "{seconds}");
    }
}

#[test]
fn reports_about_a_draining_task_do_not_lengthen_the_wait() {
    let (mut cluster, service) = serving(&["n1", "n2"]);
    cluster.stuck = [id("n1")].into();
    set_replicas(&mut cluster, &service, 1);
    let draining = cluster.store.tasks().find(|task| task.draining);
    let draining = draining.unwrap().id.clone();
    cluster.pass(8 * SECOND);
    cluster.report(&draining, TaskState::Running, "a probe has failed");
    cluster.pass(3 * SECOND);
    assert_eq!(cluster.running(&service).len(), 1);
}

#[test]
fn tasks_that_drain_together_wait_for_one_list_of_nodes() {
    let (mut cluster, service) = serving(&["n1", "n2", "n3"]);
    set_replicas(&mut cluster, &service, 30);
    cluster.run();
    set_replicas(&mut cluster, &service, 0);
    assert_eq!(cluster.leader.draining[&service].len(), 1);
}
