//! Nodes whose hosts reboot or power off.

use swarm_model::types::{NodeState, ServiceMode, ServiceSpec};

use super::*;

/// A service with one task, on n1, which then announces its shutdown.
fn shut_down(change: impl FnOnce(&mut ServiceSpec)) -> (Cluster, ServiceId) {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    cluster.edit_node("n2", |node| node.spec.availability = Availability::Pause);
    let mut spec = service_spec("web", 1);
    change(&mut spec);
    let service = cluster.create(spec).unwrap();
    cluster.run();
    cluster.edit_node("n2", |node| node.spec.availability = Availability::Active);
    announce(&mut cluster, true);
    (cluster, service)
}

fn announce(cluster: &mut Cluster, shutting_down: bool) {
    cluster.edit_node("n1", |node| {
        node.description.as_mut().unwrap().shutting_down = shutting_down;
    });
    cluster.run();
}

fn waits(spec: &mut ServiceSpec) {
    let label = (swarm_model::labels::node_wait::WAIT.into(), "1m".into());
    spec.annotations.labels.extend([label]);
}

fn nodes_with_running_tasks(cluster: &Cluster, service: &ServiceId) -> Vec<NodeId> {
    let running = cluster.running(service).into_iter();
    let mut nodes: Vec<NodeId> = running.map(|task| task.node.clone()).collect();
    nodes.sort();
    nodes
}

#[test]
fn the_tasks_of_a_node_that_shuts_down_are_stopped_and_replaced_elsewhere() {
    let (cluster, service) = shut_down(|_| {});
    let moved = ["1 n1 shutdown/shutdown v1", "1 n2 running/running v1"];
    assert_eq!(cluster.table(&service), moved);
}

#[test]
fn a_global_task_returns_with_its_node() {
    let (mut cluster, service) = shut_down(|spec| spec.mode = ServiceMode::Global);
    assert_eq!(nodes_with_running_tasks(&cluster, &service), [id("n2")]);
    announce(&mut cluster, false);
    let both = [id("n1"), id("n2")];
    assert_eq!(nodes_with_running_tasks(&cluster, &service), both);
}

#[test]
fn a_task_that_waits_for_its_node_is_stopped_and_starts_there_after_the_reboot() {
    let (mut cluster, service) = shut_down(waits);
    assert_eq!(nodes_with_running_tasks(&cluster, &service), []);
    assert_eq!(cluster.table(&service).len(), 2, "one replacement");
    announce(&mut cluster, false);
    assert_eq!(nodes_with_running_tasks(&cluster, &service), [id("n1")]);
}

#[test]
fn the_wait_for_a_node_that_was_powered_off_ends() {
    let (mut cluster, service) = shut_down(waits);
    cluster.silent.push(id("n1"));
    cluster.pass(30 * SECOND);
    let state = cluster.store.node(&id("n1")).unwrap().status.state;
    assert_eq!(state, NodeState::Down);
    assert_eq!(nodes_with_running_tasks(&cluster, &service), []);
    cluster.pass(40 * SECOND);
    assert_eq!(nodes_with_running_tasks(&cluster, &service), [id("n2")]);
}
