//! Work that takes many transactions ends, and does not hold up other services.

use alloc::{boxed::Box, format};

use swarm_model::{
    id::ServiceId,
    store::{Capacity, Object, size_of},
    types::{IpamConfig, PublishMode, ServiceMode, ServiceSpec, UpdateConfig},
};

use super::*;
use crate::fixtures::{attach, network_spec};

/// Clusters whose transactions are tiny by their objects or by their bytes.
fn tiny() -> impl Iterator<Item = Cluster> {
    let sizes = [(1, usize::MAX), (7, usize::MAX), (4000, 1), (4000, 9000)];
    sizes.into_iter().map(|(objects, bytes)| {
        let mut cluster = Cluster::new(&["n1", "n2"]);
        cluster.set_capacity(Capacity { objects, bytes });
        cluster
    })
}

fn unplaceable(name: &str, replicas: u64) -> ServiceSpec {
    let mut spec = service_spec(name, replicas);
    spec.task.placement.constraints = ["node.labels.none==x".into()].into();
    spec
}

/// Creates a service without a step of the leader.
fn request(cluster: &mut Cluster, spec: ServiceSpec) -> ServiceId {
    let made = control::create_service(&cluster.store, spec, cluster.now, &mut cluster.rng);
    let (id, transaction) = made.unwrap();
    cluster.commit(transaction);
    id
}

fn remove(cluster: &mut Cluster, id: &ServiceId) {
    cluster.commit(control::remove_service(&cluster.store, id, cluster.now).unwrap());
}

fn step(cluster: &mut Cluster) {
    let transaction = cluster.propose().unwrap();
    cluster.commit(transaction);
}

/// A new service's task has a node after a few transactions, while others have work left.
fn assert_served(cluster: &mut Cluster, name: &str) {
    let small = request(cluster, service_spec(name, 1));
    let is_placed = (0..12).any(|_| {
        step(cluster);
        cluster.table(&small).concat().contains("assigned")
    });
    assert!(is_placed, "{:?}", cluster.table(&small));
    step(cluster);
}

#[test]
fn the_unplaced_tasks_of_a_removed_service_are_deleted() {
    for mut cluster in tiny() {
        let id = cluster.create(unplaceable("big", 40)).unwrap();
        assert_eq!(cluster.store.tasks().count(), 40);
        remove(&mut cluster, &id);
        cluster.settle();
        assert_eq!(cluster.store.tasks().count(), 0);
    }
}

#[test]
fn huge_services_do_not_starve_a_small_one() {
    for mut cluster in tiny() {
        let huge = ["a", "b"].map(|name| request(&mut cluster, unplaceable(name, 60)));
        assert_served(&mut cluster, "during-creation");
        cluster.settle();
        for id in &huge {
            remove(&mut cluster, id);
        }
        assert_served(&mut cluster, "during-removal");
        cluster.settle();
        assert_eq!(cluster.store.tasks().count(), 2);
    }
}

/// 0.2.0 accepted any number of replicas, and left the tasks of removed services behind.
#[test]
fn a_new_leader_recovers_from_what_an_earlier_release_stored() {
    let mut cluster = Cluster::new(&["n1"]);
    let removed = cluster.create(unplaceable("removed", 100)).unwrap();
    let huge = cluster.create(unplaceable("huge", 0)).unwrap();
    remove(&mut cluster, &removed);
    let mut stalled = Transaction::new(cluster.now);
    for mut task in cluster.store.tasks().take(50).cloned() {
        (task.desired_state, task.status.state) = (TaskState::Remove, TaskState::Shutdown);
        let version = task.meta.version;
        stalled = stalled.put(Object::Task(task), version);
    }
    let mut service = cluster.service(&huge).clone();
    let replicas = 1_000_000_000;
    service.spec.mode = ServiceMode::Replicated { replicas };
    let version = service.meta.version;
    cluster.commit(stalled.put(Object::Service(Box::new(service)), version));
    cluster.change_leader();
    cluster.set_capacity(Capacity {
        objects: 10,
        ..Capacity::default()
    });
    assert_served(&mut cluster, "small");
    for _ in 0..20 {
        step(&mut cluster);
    }
    assert_eq!(cluster.table(&removed).len(), 0);
    cluster.update(&huge, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 1 }
    });
    assert_eq!(cluster.table(&huge).len(), 1);
}

#[test]
fn a_refused_transaction_reserves_nothing() {
    let mut cluster = Cluster::new(&["n1"]);
    let mut spec = service_spec("web", 1);
    let mut host = port(80, 80);
    host.publish_mode = PublishMode::Host;
    spec.endpoint = Some(publish(&[host]));
    let id = request(&mut cluster, spec);
    assert!(cluster.propose().is_some());
    cluster.run();
    assert_eq!(cluster.table(&id), ["1 n1 running/running v1"]);
}

#[test]
fn addresses_of_tasks_that_never_had_a_node_go_to_waiting_tasks() {
    let mut cluster = Cluster::new(&["n1"]);
    let mut narrow = network_spec("narrow");
    narrow.ipam = [IpamConfig {
        subnet: "10.9.0.0/29".parse().unwrap(),
        ..IpamConfig::default()
    }]
    .into();
    let made = control::create_network(&cluster.store, narrow, cluster.now, &mut cluster.rng);
    let (network, transaction) = made.unwrap();
    cluster.commit(transaction);
    let [big, small] = [unplaceable("big", 4), service_spec("small", 1)].map(|mut spec| {
        spec.task.networks = [attach(&network)].into();
        cluster.create(spec).unwrap()
    });
    assert_eq!(cluster.table(&small), ["1 - new/running v1"]);
    remove(&mut cluster, &big);
    cluster.run();
    assert_eq!(cluster.table(&small), ["1 n1 running/running v1"]);
}

#[test]
fn tasks_that_grow_by_their_ports_do_not_overfill_a_transaction() {
    let mut cluster = Cluster::new(&["n1"]);
    let bytes = 100_000;
    cluster.set_capacity(Capacity {
        bytes,
        ..Capacity::default()
    });
    let mut spec = service_spec("turn", 60);
    let ports: Vec<_> = (5000..5100).map(|number| port(number, number)).collect();
    spec.endpoint = Some(publish(&ports));
    let id = request(&mut cluster, spec);
    while let Some(transaction) = cluster.propose() {
        assert!(
            size_of(&transaction) < 2 * bytes,
            "{}",
            size_of(&transaction)
        );
        cluster.commit(transaction);
    }
    cluster.run();
    assert_eq!(cluster.running(&id).len(), 60);
}

#[test]
fn a_node_with_many_tasks_is_removed_in_bounded_transactions() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let mut spec = service_spec("web", 20);
    spec.annotations.labels = [("text".into(), "x".repeat(900_000))].into();
    let service = cluster.create(spec).unwrap();
    cluster.run();
    remove(&mut cluster, &service);
    let removal = control::remove_node(&cluster.store, &id("n2"), true, cluster.now).unwrap();
    assert!(removal.changes.len() < 10, "{}", removal.changes.len());
    cluster.commit(removal);
    cluster.run();
    assert_eq!(cluster.store.tasks().count(), 0);
}

#[test]
fn removed_tasks_of_a_node_that_stays_down_are_deleted_after_a_day() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let [removed, scaled] = ["a", "b"].map(|name| cluster.create(service_spec(name, 2)).unwrap());
    cluster.run();
    cluster.silent.push(id("n2"));
    remove(&mut cluster, &removed);
    cluster.update(&scaled, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 0 }
    });
    cluster.pass(5 * SECOND);
    assert_eq!(cluster.store.tasks().count(), 2);
    let day = Duration::from_hours(24);
    (cluster.now, cluster.uptime) = (cluster.now + day, cluster.uptime + day);
    cluster.run();
    assert_eq!(cluster.store.tasks().count(), 0);
}

#[test]
fn stop_first_holds_wherever_a_transaction_ends() {
    for mut cluster in tiny() {
        let id = cluster.create(service_spec("db", 9)).unwrap();
        cluster.run();
        cluster.update(&id, |spec| {
            spec.task.force_update += 1;
            spec.update = Some(UpdateConfig {
                parallelism: 0,
                ..UpdateConfig::default()
            });
        });
        let table = cluster.table(&id);
        for slot in 1..=9 {
            let waits = |line: &&alloc::string::String| {
                line.starts_with(&format!("{slot} ")) && line.ends_with("/ready v2")
            };
            assert_eq!(table.iter().filter(waits).count(), 1, "{table:?}");
        }
    }
}
