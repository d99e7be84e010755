//! Nodes that tasks have to leave: replacements first, a few at a time.

use swarm_model::{
    time::Timestamp,
    types::{Mount, MountKind, Task, VolumeMount},
};

use super::*;
use crate::fixtures::{port, publish};

fn set_availability(cluster: &mut Cluster, name: &str, availability: Availability) {
    cluster.edit_node(name, |node| node.spec.availability = availability);
}

/// A service with two replicas on n1, of which n2 can take over any number.
fn two_on_one_node(
    change: impl FnOnce(&mut swarm_model::types::ServiceSpec),
) -> (Cluster, ServiceId) {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    set_availability(&mut cluster, "n2", Availability::Pause);
    let mut spec = service_spec("web", 2);
    change(&mut spec);
    let service = cluster.create(spec).unwrap();
    cluster.run();
    set_availability(&mut cluster, "n2", Availability::Active);
    (cluster, service)
}

/// New tasks are started and take their time to serve.
fn slow(task: &Task, _now: Timestamp) -> TaskState {
    task.status.state.max(TaskState::Starting)
}

#[test]
fn a_task_leaves_a_drained_node_once_its_replacement_runs() {
    let (mut cluster, service) = two_on_one_node(|_| {});
    cluster.conduct = slow;
    set_availability(&mut cluster, "n1", Availability::Drain);
    cluster.run();
    let moving = [
        "1 n1 running/running v1",
        "1 n2 starting/running v1",
        "2 n1 running/running v1",
    ];
    assert_eq!(cluster.table(&service), moving);
    let new = cluster
        .store
        .tasks_of_node(&id("n2"))
        .next()
        .unwrap()
        .id
        .clone();
    cluster.report(&new, TaskState::Running, "");
    cluster.run();
    assert_eq!(
        cluster.table(&service),
        [
            "1 n1 shutdown/shutdown v1",
            "1 n2 running/running v1",
            "2 n1 running/running v1",
            "2 n2 starting/running v1",
        ]
    );
    cluster.conduct = crate::testing::healthy;
    cluster.run();
    assert_eq!(cluster.running(&service).len(), 2);
    assert!(
        cluster
            .running(&service)
            .iter()
            .all(|task| task.node == id("n2"))
    );
}

#[test]
fn the_parallelism_of_updates_counts() {
    for (parallelism, begun) in [(1, 1), (2, 2), (0, 2)] {
        let (mut cluster, _) = two_on_one_node(|spec| {
            spec.update = Some(UpdateConfig {
                parallelism,
                ..UpdateConfig::default()
            });
        });
        cluster.conduct = slow;
        set_availability(&mut cluster, "n1", Availability::Drain);
        cluster.run();
        let new = cluster.store.tasks_of_node(&id("n2")).count();
        assert_eq!(new, begun, "{parallelism}");
    }
}

/// The volume may be the same on all nodes.
#[test]
fn tasks_with_a_volume_are_stopped_first_and_one_after_the_other() {
    let (mut cluster, service) = two_on_one_node(|spec| {
        let volume = VolumeMount {
            source: "data".into(),
            ..VolumeMount::default()
        };
        spec.task.container.mounts = [Mount {
            target: "/data".into(),
            kind: MountKind::Volume(volume),
            ..Mount::default()
        }]
        .into();
    });
    cluster.conduct = slow;
    set_availability(&mut cluster, "n1", Availability::Drain);
    assert_eq!(
        cluster.table(&service),
        [
            "1 n1 running/shutdown v1",
            "1 n2 assigned/ready v1",
            "2 n1 running/running v1"
        ]
    );
    cluster.run();
    assert_eq!(
        cluster.table(&service),
        [
            "1 n1 shutdown/shutdown v1",
            "1 n2 starting/running v1",
            "2 n1 running/running v1"
        ]
    );
    cluster.conduct = crate::testing::healthy;
    cluster.run();
    assert_eq!(cluster.running(&service).len(), 2);
    assert_eq!(cluster.store.tasks_of_node(&id("n2")).count(), 2);
}

/// Each node has the port once, and the drained one is needed for the second task.
#[test]
fn a_task_whose_replacement_has_no_place_leaves_all_the_same() {
    let (mut cluster, service) = {
        let mut cluster = Cluster::new(&["n1", "n2"]);
        let mut spec = service_spec("web", 2);
        let mut port = port(8080, 80);
        port.publish_mode = swarm_model::types::PublishMode::Host;
        spec.endpoint = Some(publish(&[port]));
        let service = cluster.create(spec).unwrap();
        cluster.run();
        (cluster, service)
    };
    set_availability(&mut cluster, "n1", Availability::Drain);
    cluster.run();
    let running = cluster.running(&service);
    assert_eq!(running.len(), 1);
    assert_eq!(running[0].node, id("n2"));
}

/// It may need something that the old task holds, such as a lock in a database.
#[test]
fn a_task_is_stopped_first_after_its_replacement_has_failed_beside_it() {
    let (mut cluster, service) = two_on_one_node(|spec| {
        spec.mode = ServiceMode::Replicated { replicas: 1 };
    });
    let old = cluster.running(&service)[0].id.clone();
    cluster.conduct = slow;
    set_availability(&mut cluster, "n1", Availability::Drain);
    cluster.run();
    let new = cluster
        .store
        .tasks_of_node(&id("n2"))
        .next()
        .unwrap()
        .id
        .clone();
    cluster.report(&new, TaskState::Failed, "locked");
    cluster.conduct = crate::testing::healthy;
    cluster.run();
    let state = cluster.store.task(&old).unwrap().status.state;
    assert_eq!(state, TaskState::Shutdown);
    assert_eq!(cluster.running(&service).len(), 1);
    assert_eq!(cluster.tasks_made, 3);
}

/// A registry that does not respond must not end a service.
#[test]
fn a_task_stays_while_its_replacement_cannot_be_prepared() {
    let (mut cluster, service) = two_on_one_node(|spec| {
        spec.mode = ServiceMode::Replicated { replicas: 1 };
    });
    let old = cluster.running(&service)[0].id.clone();
    cluster.conduct = |task, _now| {
        if task.status.state == TaskState::Running {
            TaskState::Running
        } else {
            TaskState::Rejected
        }
    };
    set_availability(&mut cluster, "n1", Availability::Drain);
    cluster.pass(60 * SECOND);
    assert_eq!(cluster.running(&service).len(), 1);
    assert!(
        (4..15).contains(&cluster.tasks_made),
        "{}",
        cluster.tasks_made
    );
    cluster.conduct = crate::testing::healthy;
    cluster.pass(60 * SECOND);
    assert_ne!(cluster.running(&service)[0].id, old);
}

#[test]
fn a_node_that_is_activated_again_keeps_the_tasks_that_have_not_left() {
    let (mut cluster, service) = two_on_one_node(|_| {});
    cluster.conduct = slow;
    set_availability(&mut cluster, "n1", Availability::Drain);
    cluster.run();
    set_availability(&mut cluster, "n1", Availability::Active);
    cluster.run();
    assert_eq!(
        cluster.table(&service),
        [
            "1 n1 running/running v1",
            "1 n2 shutdown/shutdown v1",
            "2 n1 running/running v1"
        ]
    );
}

#[test]
fn a_task_leaves_a_node_that_no_longer_fits_once_its_replacement_runs() {
    let (mut cluster, service) = two_on_one_node(|spec| {
        spec.task.placement.constraints = ["node.labels.disk!=slow".into()].into();
    });
    cluster.conduct = slow;
    cluster.edit_node("n1", |node| {
        let labels = &mut node.spec.annotations.labels;
        labels.insert("disk".into(), "slow".into());
    });
    cluster.run();
    assert_eq!(
        cluster.table(&service),
        [
            "1 n1 running/running v1",
            "1 n2 starting/running v1",
            "2 n1 running/running v1",
        ]
    );
    cluster.conduct = crate::testing::healthy;
    cluster.run();
    assert_eq!(
        cluster.table(&service),
        [
            "1 n1 rejected/shutdown v1",
            "1 n2 running/running v1",
            "2 n1 rejected/shutdown v1",
            "2 n2 running/running v1",
        ]
    );
}

#[test]
fn constraints_are_enforced_while_an_update_is_paused() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let mut spec = service_spec("web", 4);
    spec.task.placement.constraints = ["node.labels.closed!=1".into()].into();
    let service = cluster.create(spec).unwrap();
    cluster.run();
    cluster.conduct = |task, _now| match task.spec.force_update {
        0 => task.desired_state,
        _ => TaskState::Failed,
    };
    cluster.update(&service, |spec| spec.task.force_update = 1);
    cluster.pass(Duration::from_secs(1));
    cluster.conduct = crate::testing::healthy;
    cluster.edit_node("n2", |node| {
        node.spec
            .annotations
            .labels
            .extend([("closed".into(), "1".into())]);
    });
    cluster.pass(Duration::from_secs(30));
    assert!(crate::orchestrator::update::is_paused(
        cluster.service(&service)
    ));
    let nodes: Vec<_> = cluster
        .running(&service)
        .iter()
        .map(|task| &task.node.as_str()[..2])
        .collect();
    assert_eq!(nodes, ["n1"; 4]);
}
