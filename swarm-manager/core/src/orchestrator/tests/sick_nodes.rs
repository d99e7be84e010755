//! Nodes that send heartbeats and cannot start tasks.

use swarm_model::types::{BindMount, Culprit, MountKind, VolumeMount};

use super::*;
use crate::fixtures;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn set_sick(cluster: &mut Cluster, node: &str, is_sick: bool) {
    let error = if is_sick { "no containerd" } else { "" };
    cluster.edit_node(node, |it| {
        it.description.as_mut().unwrap().findings.containerd_error = error.into();
    });
}

fn sick(cluster: &Cluster) -> Vec<&'static str> {
    let is_sick = |name: &&str| cluster.store.node(&id::<NodeId>(name)).unwrap().is_sick();
    NODES.into_iter().filter(is_sick).collect()
}

/// The number of the service's running tasks on each node.
fn spread(cluster: &Cluster, service: &ServiceId) -> [usize; 3] {
    let tasks = cluster.running(service);
    NODES.map(|node| {
        tasks
            .iter()
            .filter(|it| it.node == id::<NodeId>(node))
            .count()
    })
}

fn deploy(cluster: &mut Cluster, name: &str, replicas: u64) -> [usize; 3] {
    let service = cluster.create(service_spec(name, replicas)).unwrap();
    cluster.run();
    spread(cluster, &service)
}

fn roll(cluster: &mut Cluster, service: &ServiceId, order: UpdateOrder) -> UpdateState {
    cluster.update(service, |spec| {
        spec.task.force_update += 1;
        spec.update.get_or_insert_default().order = order;
    });
    cluster.pass(10 * SECOND);
    cluster
        .service(service)
        .update_status
        .as_ref()
        .unwrap()
        .state
}

#[test]
fn a_node_that_is_cut_off_keeps_its_tasks_and_gets_none_that_need_the_overlay() {
    let mut cluster = Cluster::new(&NODES);
    let mut spec = service_spec("web", 3);
    spec.endpoint = Some(fixtures::publish(&[fixtures::port(8080, 80)]));
    let web = cluster.create(spec).unwrap();
    cluster.pass(SECOND);
    let cut_off = |cluster: &mut Cluster, name| {
        cluster.edit_node(name, |node| {
            node.description.as_mut().unwrap().findings.is_cut_off = true;
        });
    };

    cut_off(&mut cluster, "n3");
    assert_eq!(deploy(&mut cluster, "local", 3), [1, 1, 1]);
    cluster.update(&web, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 5 }
    });
    cluster.pass(SECOND);
    assert_eq!(spread(&cluster, &web), [2, 2, 1]);
    cluster.edit_node("n2", |node| node.spec.availability = Availability::Drain);
    cluster.pass(30 * SECOND);
    assert_eq!(spread(&cluster, &web), [4, 0, 1]);

    // Of two nodes, both look cut off.
    cut_off(&mut cluster, "n1");
    cluster.update(&web, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 6 }
    });
    cluster.pass(SECOND);
    assert_eq!(spread(&cluster, &web), [4, 0, 2]);
}

#[test]
fn a_sick_node_keeps_its_tasks_and_gets_only_those_that_fit_nowhere_else() {
    let (mut cluster, web) = started(&NODES, 3);
    let before = cluster.table(&web);
    set_sick(&mut cluster, "n2", true);
    assert_eq!(deploy(&mut cluster, "avoids", 4), [2, 0, 2]);
    let mut spec = service_spec("limited", 3);
    spec.task.placement.max_replicas = 1;
    let limited = cluster.create(spec).unwrap();
    cluster.run();
    assert_eq!(spread(&cluster, &limited), [1, 1, 1]);
    for (name, is_sick) in [("all-sick", true), ("recovered", false)] {
        for node in NODES {
            set_sick(&mut cluster, node, is_sick);
        }
        assert_eq!(deploy(&mut cluster, name, 3), [1, 1, 1]);
    }
    assert_eq!(cluster.table(&web), before);
}

#[test]
fn a_task_that_waits_on_a_sick_node_starts_elsewhere_without_that_nodes_reply() {
    let mut cluster = Cluster::new(&NODES);
    cluster.silent.push(id("n1"));
    let web = cluster.create(service_spec("web", 1)).unwrap();
    set_sick(&mut cluster, "n1", true);
    cluster.run();
    assert_eq!(
        cluster.table(&web),
        ["1 n1 assigned/shutdown v1", "1 n2 running/running v1"]
    );
}

#[test]
fn a_sick_node_keeps_the_tasks_whose_data_it_has() {
    let volume = VolumeMount {
        source: "data".into(),
        ..VolumeMount::default()
    };
    let bind = BindMount {
        source: "/srv".into(),
        ..BindMount::default()
    };
    for kind in [MountKind::Volume(volume), MountKind::Bind(bind)] {
        let mut cluster = Cluster::new(&NODES);
        let mut spec = service_spec("db", 1);
        spec.task.container.mounts.push(Mount {
            kind,
            target: "/data".into(),
            ..Mount::default()
        });
        let db = cluster.create(spec).unwrap();
        cluster.run();
        let task = cluster.running(&db)[0].id.clone();
        set_sick(&mut cluster, "n1", true);
        cluster.broken.push((id("n1"), Culprit::Runtime));
        cluster.report(&task, TaskState::Failed, "");
        cluster.pass(12 * SECOND);
        cluster.broken.clear();
        cluster.pass(6 * SECOND);
        assert_eq!(spread(&cluster, &db), [1, 0, 0]);
    }
}

#[test]
fn a_start_that_fails_on_one_node_counts_for_no_update_and_no_restart_policy() {
    for node in NODES {
        for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
            let (mut cluster, web) = started(&NODES, 3);
            cluster.broken.push((id(node), Culprit::Unknown));
            assert_eq!(
                roll(&mut cluster, &web, order),
                UpdateState::Completed,
                "{node}, {order:?}"
            );
            let mut spec = service_spec("once", 3);
            spec.task.restart.get_or_insert_default().condition = RestartCondition::None;
            let once = cluster.create(spec).unwrap();
            cluster.run();
            assert_eq!([&web, &once].map(|it| cluster.running(it).len()), [3, 3]);
        }
    }
}

#[test]
fn a_release_that_starts_nowhere_costs_one_replica_and_makes_no_node_sick() {
    for culprit in [
        Culprit::Unknown,
        Culprit::Spec,
        Culprit::Image,
        Culprit::Disk,
    ] {
        let (mut cluster, web) = started(&NODES, 3);
        cluster.broken = NODES.map(|it| (id(it), culprit)).into();
        assert_eq!(
            roll(&mut cluster, &web, UpdateOrder::StopFirst),
            UpdateState::Paused
        );
        assert_eq!(deploy(&mut cluster, "bad", 9), [0, 0, 0]);
        assert_eq!(
            (cluster.running(&web).len(), sick(&cluster).len()),
            (2, 0),
            "{culprit:?}"
        );
    }
}

#[test]
fn an_image_that_only_some_nodes_can_pull_makes_no_node_sick() {
    let mut cluster = Cluster::new(&NODES);
    cluster.broken.push((id("n2"), Culprit::Image));
    assert_eq!(deploy(&mut cluster, "private", 9), [3, 0, 3]);
    assert_eq!(sick(&cluster), [""; 0]);
}

#[test]
fn three_starts_that_succeed_elsewhere_make_a_node_sick_until_one_works_or_they_expire() {
    for expires in [false, true] {
        let mut cluster = Cluster::new(&NODES);
        cluster.broken.push((id("n2"), Culprit::Unknown));
        for name in ["a", "b", "c"] {
            assert_eq!(sick(&cluster), [""; 0]);
            deploy(&mut cluster, name, 3);
        }
        cluster.broken.clear();
        cluster.change_leader();
        assert_eq!(deploy(&mut cluster, "d", 2), [1, 0, 1]);
        assert_eq!(sick(&cluster), ["n2"]);
        if expires {
            cluster.set_clock(301);
        } else {
            global_service(&mut cluster);
        }
        cluster.run();
        assert_eq!(sick(&cluster), [""; 0]);
    }
}

fn global_service(cluster: &mut Cluster) -> ServiceId {
    let mut spec = service_spec("monitor", 1);
    spec.mode = ServiceMode::Global;
    let service = cluster.create(spec).unwrap();
    cluster.run();
    service
}

#[test]
fn the_update_of_a_global_service_comes_to_a_sick_node_after_its_recovery() {
    let mut cluster = Cluster::new(&NODES);
    let monitor = global_service(&mut cluster);
    let versions = |cluster: &Cluster| -> Vec<u64> {
        cluster
            .running(&monitor)
            .iter()
            .map(|it| it.spec_version)
            .collect()
    };
    set_sick(&mut cluster, "n1", true);
    assert_eq!(
        roll(&mut cluster, &monitor, UpdateOrder::StopFirst),
        UpdateState::Completed
    );
    assert_eq!(versions(&cluster), [1, 2, 2]);
    set_sick(&mut cluster, "n1", false);
    cluster.pass(10 * SECOND);
    assert_eq!(versions(&cluster), [2, 2, 2]);
    // The update itself finds the fault. On a second node, the release is the likelier cause.
    for (node, state) in [("n1", UpdateState::Completed), ("n2", UpdateState::Paused)] {
        cluster.broken.push((id(node), Culprit::Runtime));
        assert_eq!(roll(&mut cluster, &monitor, UpdateOrder::StopFirst), state);
    }
    assert_eq!(versions(&cluster), [3]);
}

#[test]
fn the_update_of_a_global_service_skips_a_sick_majority_but_not_all_nodes() {
    let mut cluster = Cluster::new(&NODES);
    let monitor = global_service(&mut cluster);
    set_sick(&mut cluster, "n1", true);
    for (node, expected) in [("n2", [1, 1, 2]), ("n3", [3, 3, 3])] {
        set_sick(&mut cluster, node, true);
        let state = roll(&mut cluster, &monitor, UpdateOrder::StopFirst);
        let versions = cluster
            .running(&monitor)
            .into_iter()
            .map(|it| it.spec_version);
        assert_eq!(
            (state, versions.collect::<Vec<_>>()),
            (UpdateState::Completed, expected.into())
        );
    }
}

#[test]
fn an_update_stops_no_task_whose_replacement_is_bound_to_a_node_that_starts_nothing() {
    let mut cluster = Cluster::new(&NODES);
    let mut spec = service_spec("web", 1);
    spec.task.placement.constraints = ["node.hostname==n2".into()].into();
    let web = cluster.create(spec).unwrap();
    cluster.run();
    set_sick(&mut cluster, "n2", true);
    roll(&mut cluster, &web, UpdateOrder::StopFirst);
    assert_eq!(
        cluster.table(&web),
        ["1 n2 running/running v1", "1 n2 ready/ready v2"]
    );
    let found = control::findings(
        &cluster.store,
        &control::Observations::default(),
        cluster.now,
    );
    assert_eq!(found.problems[0].cause, "node n2 is sick");
    set_sick(&mut cluster, "n2", false);
    cluster.run();
    assert_eq!(cluster.running(&web)[0].spec_version, 2);
}
