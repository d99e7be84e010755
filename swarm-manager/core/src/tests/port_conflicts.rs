//! Port conflicts, in a cluster with a leader.

use alloc::vec;
use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    requests::port_conflicts::*,
    types::{HeldPort, Node, NodeNetwork, PortConfig, Protocol, PublishMode, Task},
};

use crate::{
    fixtures::{id, port, publish, service_spec},
    testing::Cluster,
};

const WEB: HeldPort = HeldPort {
    port: 8080,
    protocol: Protocol::Tcp,
};

/// Three nodes with a task each; `n2` and `n3` have a process on port 8080.
fn cluster(mode: PublishMode) -> Cluster {
    let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
    for name in ["n2", "n3"] {
        cluster.edit_node(name, |node| {
            if let Some(description) = &mut node.description {
                description.held_ports = vec![WEB];
            }
        });
    }
    let mut spec = service_spec("web", 3);
    spec.endpoint = Some(publish(&[PortConfig {
        publish_mode: mode,
        ..port(8080, 80)
    }]));
    cluster.create(spec).unwrap();
    cluster.run();
    cluster
}

fn errors(cluster: &Cluster) -> Vec<String> {
    let held = PortConflicts::find(&cluster.store);
    let mut tasks: Vec<Task> = cluster.store.tasks().cloned().collect();
    tasks.sort_by_key(|task| task.node.clone());
    let shown = tasks.into_iter();
    let shown = shown.map(|task| held.shown_in(&cluster.store, task));
    shown.map(|task| task.status.err).collect()
}

#[test]
fn every_task_names_the_nodes_where_a_process_has_the_port_of_the_mesh() {
    let cluster = cluster(PublishMode::Ingress);
    let text = "port 8080/tcp in use on node n2 and 1 other";
    assert_eq!(errors(&cluster), [text; 3]);
}

#[test]
fn a_port_of_one_node_concerns_the_task_of_this_node() {
    let cluster = cluster(PublishMode::Host);
    let text = |node| format!("port 8080/tcp in use on node {node}");
    assert_eq!(errors(&cluster), [String::new(), text("n2"), text("n3")]);
}

#[test]
fn a_node_says_which_published_ports_its_processes_have() {
    for mode in [PublishMode::Ingress, PublishMode::Host] {
        let cluster = cluster(mode);
        let message = |name| {
            let node = cluster.store.node(&id(name)).unwrap().clone();
            with_port_conflicts(&cluster.store, node).status.message
        };
        let text = "a process of this node has published port 8080/tcp of service web";
        assert_eq!([message("n1"), message("n2")], ["", text]);
    }
}

#[test]
fn whoever_publishes_a_port_that_a_process_has_is_warned() {
    let cluster = cluster(PublishMode::Ingress);
    let mut nodes: Vec<Node> = cluster.store.nodes().cloned().collect();
    let mut spec = service_spec("web", 1);
    spec.endpoint = Some(publish(&[port(8080, 80), port(8081, 80), port(0, 80)]));
    let warned = port_warnings(&spec, &nodes);
    let [warning] = &warned[..] else {
        panic!("{warned:?}")
    };
    assert!(
        warning.starts_with("WARNING: port 8080/tcp is in use by a process on node n2 and 1 other")
    );
    spec.task.node_network = Some(NodeNetwork::Host);
    let discarded = port_warnings(&spec, &nodes);
    assert_eq!(discarded.len(), 2);
    assert!(discarded[0].ends_with("port 8080 does not lead to port 80"));
    spec.task.node_network = None;
    nodes.retain(|node| node.id == id("n1"));
    assert!(port_warnings(&spec, &nodes).is_empty());
}
