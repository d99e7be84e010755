//! Feature levels, in a cluster with a leader.

use alloc::vec;

use swarm_model::{
    feature_level::*,
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::{EndpointSpec, FeatureLevel, LogDriver, NetworkDriver},
};

use crate::{fixtures::port, testing::Cluster as World};

fn world(level: FeatureLevel) -> World {
    let mut world = World::new(&["n1"]);
    let mut cluster = world.store.cluster().unwrap().clone();
    let version = cluster.meta.version;
    cluster.feature_level = level;
    world.commit(Transaction::new(world.now).put(Object::Cluster(cluster), version));
    world
}

#[test]
fn the_level_rises_once_every_member_reads_a_higher_one() {
    let later = FeatureLevel(CURRENT.0 + 1);
    for (from, members, to) in [
        (FIRST, &[Some(CURRENT)][..], Some(CURRENT)),
        (FIRST, &[Some(CURRENT), Some(FIRST)], None),
        (FIRST, &[Some(CURRENT), None], None), // it has not replied to this leader yet
        (FIRST, &[Some(later), Some(CURRENT)], Some(CURRENT)),
        (FIRST, &[Some(later), Some(later)], Some(CURRENT)), // this leader does not know more
        (CURRENT, &[Some(CURRENT)], None),
        (CURRENT, &[Some(FIRST)], None), // it never falls
        (FIRST, &[], None),
    ] {
        let mut world = world(from);
        let raised = raise(&world.store, members.iter().copied(), world.now);
        assert_eq!(raised.is_some(), to.is_some(), "{from:?} {members:?}");
        world.commit(raised.unwrap_or_default());
        assert_eq!(of(&world.store), to.unwrap_or(from));
    }
}

#[test]
fn the_refusal_of_an_older_manager_names_the_version_it_needs() {
    let world = world(CURRENT);
    assert_eq!(check_join(&world.store, CURRENT), Ok(()));
    assert_eq!(check_join(&world.store, from_wire(CURRENT.0 + 1)), Ok(()));
    let refused = check_join(&world.store, from_wire(0)).unwrap_err().message;
    assert!(
        refused.contains("Install version 0.7.0 on this host"),
        "{refused}"
    );
}

#[test]
fn a_state_of_a_later_release_is_not_read() {
    assert_eq!(check_state(&Store::new()), Ok(()));
    assert_eq!(check_state(&world(CURRENT).store), Ok(()));
    let level = FeatureLevel(CURRENT.0 + 1);
    assert_eq!(check_state(&world(level).store), Err(TooNew { level }));
}

/// They would store such a label without a check, and their nodes would ignore it.
#[test]
fn labels_about_traffic_wait_for_the_last_manager_of_an_earlier_release() {
    for (level, allowed) in [(FIRST, false), (CURRENT, true)] {
        let mut world = world(level);
        let mut spec = crate::fixtures::service_spec("web", 1);
        let label = ("swarm.traffic.affinity".into(), "client-ip".into());
        spec.annotations.labels.extend([label]);
        spec.endpoint = Some(EndpointSpec {
            ports: vec![port(8080, 80)],
            ..EndpointSpec::default()
        });
        let created = world.create(spec).map_err(|error| error.message);
        assert_eq!(created.is_ok(), allowed, "{level:?}: {created:?}");
    }
}

#[test]
fn newer_log_options_wait_for_managers_and_nodes_that_know_them() {
    let mut spec = crate::fixtures::service_spec("web", 1);
    spec.task.log_driver = Some(LogDriver {
        name: "json-file".into(),
        options: [("mode".into(), "non-blocking".into())].into(),
    });
    assert_eq!(needed_on_node(&spec.task), MORE_OPTIONS);
    let service = Object::Service(alloc::boxed::Box::new(swarm_model::types::Service {
        spec,
        ..Default::default()
    }));
    let write = Transaction::new(Timestamp(1)).put(service, swarm_model::types::Version(0));
    let refused = check_write(&world(FILES).store, &write)
        .unwrap_err()
        .message;
    assert!(refused.contains("needs version 0.3.0"), "{refused}");
    assert_eq!(check_write(&world(CURRENT).store, &write), Ok(()));
}

#[test]
fn ipvlan_waits_for_managers_and_nodes_that_know_it() {
    let mut network = swarm_model::types::Network::default();
    network.spec.driver = NetworkDriver::Ipvlan;
    network.spec.ipv6 = Some(swarm_model::types::Ipv6Config::default());
    assert_eq!(needed_for_network(&network.spec), IPVLAN);
    let write = Transaction::new(Timestamp(1)).create(Object::Network(network));
    let refused = check_write(&world(MACVLAN).store, &write)
        .unwrap_err()
        .message;
    assert!(refused.contains("needs version 0.4.0"), "{refused}");
    assert_eq!(check_write(&world(CURRENT).store, &write), Ok(()));
}

#[test]
fn log_plugins_wait_for_managers_and_nodes_that_know_them() {
    let driver = LogDriver {
        name: "loki".into(),
        ..LogDriver::default()
    };
    assert_eq!(needed_for_logs(Some(&driver)), LOG_PLUGINS);
}

#[test]
fn log_collectors_wait_for_managers_and_nodes_that_know_them() {
    let driver = LogDriver {
        name: "fluentd".into(),
        ..LogDriver::default()
    };
    let mut service = swarm_model::types::Service {
        spec: crate::fixtures::service_spec("web", 1),
        ..Default::default()
    };
    service.spec.task.log_driver = Some(driver.clone());
    assert_eq!(needed_on_node(&service.spec.task), LOG_COLLECTORS);
    // What needs only level 3 does not hide it.
    let label = ("swarm.traffic.translate".into(), "packet".into());
    service.spec.annotations.labels.extend([label]);
    let mut cluster = swarm_model::types::Cluster::default();
    cluster.spec.task_log_driver = Some(driver);
    let service = Object::Service(alloc::boxed::Box::new(service));
    for object in [service, Object::Cluster(cluster)] {
        let write = Transaction::new(Timestamp(1)).put(object, swarm_model::types::Version(0));
        let refused = check_write(&world(MORE_OPTIONS).store, &write).unwrap_err();
        assert!(refused.message.contains("version 0.4.0"), "{refused:?}");
        assert_eq!(check_write(&world(CURRENT).store, &write), Ok(()));
    }
}

#[test]
fn a_new_cluster_has_the_level_of_its_release() {
    assert_eq!(of(&World::new(&["n1"]).store), CURRENT);
    assert_eq!(swarm_model::types::Cluster::default().feature_level, FIRST);
}
