//! Which nodes tasks are placed on, and the texts of tasks that fit no node.

use alloc::{string::String, vec::Vec};

use swarm_model::{
    id::ServiceId,
    types::{
        Availability, GenericResource, Mount, MountKind, Platform, PublishMode, Resources,
        ServiceMode, ServiceSpec, TaskState, VolumeDriver, VolumeMount, resource_variables,
    },
};

use crate::{
    dry_run::preview_service,
    fixtures::{port, publish, service_spec},
    testing::Cluster,
};

fn spec(replicas: u64, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut spec = service_spec("web", replicas);
    edit(&mut spec);
    spec
}

/// Errors of tasks that wait for a node.
fn waiting(cluster: &Cluster, id: &ServiceId) -> Vec<String> {
    let tasks = cluster.store.tasks_of_service(id);
    let pending = tasks.filter(|task| task.status.state == TaskState::Pending);
    pending.map(|task| task.status.err.clone()).collect()
}

fn counts(cluster: &Cluster, id: &ServiceId, nodes: &[&str]) -> Vec<usize> {
    let on = |name: &&str| {
        let tasks = cluster.store.tasks_of_service(id);
        tasks
            .filter(|task| task.node == crate::fixtures::id(name))
            .count()
    };
    nodes.iter().map(on).collect()
}

#[test]
fn refusals_are_counted_by_reason_most_frequent_first() {
    let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
    cluster.edit_node("n3", |node| node.spec.availability = Availability::Pause);
    for (edit, expected) in [
        (
            (|spec: &mut ServiceSpec| {
                spec.task.placement.constraints = ["node.hostname==other".into()].into();
            }) as fn(&mut ServiceSpec),
            "no suitable node (scheduling constraints not satisfied on 2 nodes; 1 node not available for new tasks)",
        ),
        (
            |spec| spec.task.resources.reservations.memory_bytes = 16 << 30,
            "no suitable node (insufficient resources on 2 nodes; 1 node not available for new tasks)",
        ),
        (
            |spec| {
                spec.task.placement.platforms = [Platform {
                    architecture: "arm64".into(),
                    os: "linux".into(),
                }]
                .into();
            },
            "no suitable node (unsupported platform on 2 nodes; 1 node not available for new tasks)",
        ),
    ] {
        let id = cluster.create(spec(1, edit)).unwrap();
        assert_eq!(waiting(&cluster, &id), [expected]);
        let remove = crate::control::remove_service(&cluster.store, &id, cluster.now).unwrap();
        cluster.commit(remove);
        cluster.settle();
    }
}

#[test]
fn a_task_waits_for_a_node_with_all_its_plugins() {
    let mount = |driver: &str| Mount {
        target: alloc::format!("/{driver}"),
        kind: MountKind::Volume(VolumeMount {
            driver: VolumeDriver::named(driver),
            ..VolumeMount::default()
        }),
        ..Mount::default()
    };
    let report = |cluster: &mut Cluster, node, names: &[&str]| {
        cluster.edit_node(node, |node| {
            let plugins = &mut node.description.as_mut().unwrap().plugins;
            plugins.volume = names.iter().copied().map(String::from).collect();
        });
    };
    let mut cluster = Cluster::new(&["n1", "n2"]);
    report(&mut cluster, "n1", &["rclone:1", "btrfs"]);
    report(&mut cluster, "n2", &["rclone:latest"]);
    let mounts = ["rclone", "btrfs", "local"].map(mount);
    let spec = spec(2, |spec| spec.task.container.mounts = mounts.into());
    let id = cluster.create(spec).unwrap();
    let text = "no suitable node (missing plugin on 2 nodes)";
    assert_eq!(waiting(&cluster, &id), [text; 2]);
    report(&mut cluster, "n2", &["btrfs", "rclone:latest"]);
    cluster.run();
    assert_eq!(counts(&cluster, &id, &["n1", "n2"]), [0, 2]);
    report(&mut cluster, "n2", &[]);
    cluster.run();
    assert_eq!(cluster.running(&id).len(), 2, "running tasks stay");
}

#[test]
fn a_task_waits_for_a_node_with_its_log_plugin() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let spec = spec(2, |spec| {
        spec.task.log_driver.get_or_insert_default().name = "loki".into();
    });
    let id = cluster.create(spec).unwrap();
    let text = "no suitable node (missing plugin on 2 nodes)";
    assert_eq!(waiting(&cluster, &id), [text; 2]);
    cluster.edit_node("n2", |node| {
        node.description.as_mut().unwrap().plugins.log = ["loki:latest".into()].into();
    });
    cluster.run();
    assert_eq!(counts(&cluster, &id, &["n1", "n2"]), [0, 2]);
}

#[test]
fn a_waiting_task_is_placed_when_a_node_appears() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.edit_node("n1", |node| node.spec.availability = Availability::Pause);
    let id = cluster.create(service_spec("web", 1)).unwrap();
    let text = "no suitable node (1 node not available for new tasks)";
    assert_eq!(waiting(&cluster, &id), [text]);
    cluster.edit_node("n1", |node| node.spec.availability = Availability::Active);
    cluster.run();
    assert_eq!(cluster.running(&id).len(), 1);
    assert_eq!(cluster.running(&id)[0].status.err, "");
}

#[test]
fn two_names_of_one_cpu_architecture_are_the_same() {
    let mut cluster = Cluster::new(&["n1"]);
    let platform = Platform {
        architecture: "amd64".into(),
        os: "linux".into(),
    };
    let spec = spec(1, |spec| spec.task.placement.platforms = [platform].into());
    let id = cluster.create(spec).unwrap();
    assert_eq!(counts(&cluster, &id, &["n1"]), [1]);
}

#[test]
fn the_service_counts_before_the_total() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let mut other = service_spec("other", 3);
    other.task.placement.constraints = ["node.hostname==n1".into()].into();
    cluster.create(other).unwrap();
    let id = cluster.create(service_spec("web", 4)).unwrap();
    assert_eq!(counts(&cluster, &id, &["n1", "n2"]), [2, 2]);
    let single = cluster.create(service_spec("single", 1)).unwrap();
    assert_eq!(counts(&cluster, &single, &["n1", "n2"]), [0, 1]);
}

#[test]
fn reservations_fill_a_node_up() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let two_cores = Resources {
        nano_cpus: 2_000_000_000,
        memory_bytes: 0,
    };
    let spec = spec(5, |spec| spec.task.resources.reservations = two_cores);
    let id = cluster.create(spec).unwrap();
    assert_eq!(counts(&cluster, &id, &["n1", "n2"]), [2, 2]);
    let text = "no suitable node (insufficient resources on 2 nodes)";
    assert_eq!(waiting(&cluster, &id), [text]);
}

#[test]
fn named_and_counted_resources_are_given_to_one_task_each() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    for (node, offered) in [("n1", &["GPU=a", "GPU=b", "SSD=3"][..]), ("n2", &["GPU=c"])] {
        let offered = GenericResource::parse_all(offered).unwrap();
        cluster.edit_node(node, |node| {
            node.description.as_mut().unwrap().generic_resources = offered;
        });
    }
    let wants = |kind: &str| {
        let wanted = GenericResource::parse_all(&[kind]).unwrap();
        spec(1, |spec| spec.task.resources.generic_reservations = wanted)
    };
    let claimed = |cluster: &Cluster, id: &ServiceId| {
        let tasks = cluster.store.tasks_of_service(id);
        let claimed = tasks.flat_map(|task| resource_variables(&task.generic_resources));
        claimed.collect::<Vec<String>>()
    };
    let mut gpus = wants("GPU=1");
    gpus.mode = ServiceMode::Replicated { replicas: 4 };
    let gpus = cluster.create(gpus).unwrap();
    let mut held = claimed(&cluster, &gpus);
    held.sort();
    let all = [
        "DOCKER_RESOURCE_GPU=a",
        "DOCKER_RESOURCE_GPU=b",
        "DOCKER_RESOURCE_GPU=c",
    ];
    assert_eq!(held, all);
    let text = "no suitable node (insufficient resources on 2 nodes)";
    assert_eq!(waiting(&cluster, &gpus), [text]);
    // Two of three are taken, and one is left.
    let mut ssds = wants("SSD=2");
    ssds.annotations.name = "ssd".into();
    let ssds = cluster.create(ssds).unwrap();
    assert_eq!(claimed(&cluster, &ssds), ["DOCKER_RESOURCE_SSD=2"]);
    cluster.update(&ssds, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 2 }
    });
    assert_eq!(waiting(&cluster, &ssds), [text]);
    // What a stopped task had is free again.
    cluster.run();
    let remove = crate::control::remove_service(&cluster.store, &gpus, cluster.now).unwrap();
    cluster.commit(remove);
    cluster.run();
    let mut again = wants("GPU=2");
    again.annotations.name = "again".into();
    let again = cluster.create(again).unwrap();
    assert_eq!(claimed(&cluster, &again), ["DOCKER_RESOURCE_GPU=a,b"]);
    // A task can name the item that it wants.
    for (name, held) in [("first", &["DOCKER_RESOURCE_GPU=c"][..]), ("late", &[])] {
        let mut this = wants("GPU=c");
        this.annotations.name = name.into();
        let this = cluster.create(this).unwrap();
        assert_eq!(claimed(&cluster, &this), held);
    }
}

#[test]
fn a_preview_is_what_then_happens() {
    let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
    cluster.edit_node("n3", |node| node.spec.availability = Availability::Pause);
    cluster.create(service_spec("others", 1)).unwrap();
    let index = cluster.store.index();
    let mut hosted = spec(3, |spec| {
        let mut port = port(8080, 80);
        port.publish_mode = PublishMode::Host;
        spec.endpoint = Some(publish(&[port]));
    });
    let preview = |cluster: &mut Cluster, spec: &ServiceSpec| {
        preview_service(&cluster.store, spec.clone(), cluster.now, &mut cluster.rng)
    };
    let found = preview(&mut cluster, &hosted).unwrap();
    assert_eq!(cluster.store.index(), index);
    let placed = found
        .placed
        .iter()
        .map(|node| (node.node.as_str(), node.tasks));
    assert_eq!(placed.collect::<Vec<_>>(), [("n1", 1), ("n2", 1)]);
    assert_eq!(found.waiting, 1);
    let refused = found.refused.iter();
    let refused: Vec<_> = refused
        .map(|refused| (refused.reason.as_str(), refused.nodes.join(" ")))
        .collect();
    let expected = [
        ("1 node not available for new tasks", "n3".into()),
        ("host-mode port already in use on 2 nodes", "n1 n2".into()),
    ];
    assert_eq!(refused, expected);
    let id = cluster.create(hosted.clone()).unwrap();
    assert_eq!(counts(&cluster, &id, &["n1", "n2", "n3"]), [1, 1, 0]);
    assert_eq!(waiting(&cluster, &id), [found.problem]);

    let error = preview(&mut cluster, &hosted).unwrap_err();
    assert!(
        error.message.contains("service web already exists"),
        "{error:?}"
    );
    hosted.annotations.name = "many".into();
    hosted.mode = ServiceMode::Replicated { replicas: 1 << 40 };
    assert!(preview(&mut cluster, &hosted).is_err());
    let small = preview(&mut cluster, &service_spec("small", 1)).unwrap();
    assert_eq!((small.placed.len(), small.waiting), (1, 0));
    assert_eq!(small.refused[0].nodes, ["n3"]);
    let mut global = service_spec("global", 1);
    global.mode = ServiceMode::Global;
    let found = preview(&mut cluster, &global).unwrap();
    assert_eq!((found.placed.len(), found.waiting), (2, 0));
    assert_eq!(found.refused[0].nodes, ["n3"]);
}

#[test]
fn a_host_port_is_taken_once_per_node_and_replicas_are_limited() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let hosted = spec(3, |spec| {
        let mut port = port(8080, 80);
        port.publish_mode = PublishMode::Host;
        spec.endpoint = Some(publish(&[port]));
    });
    let id = cluster.create(hosted).unwrap();
    assert_eq!(counts(&cluster, &id, &["n1", "n2"]), [1, 1]);
    let text = "no suitable node (host-mode port already in use on 2 nodes)";
    assert_eq!(waiting(&cluster, &id), [text]);
    let mut limited = service_spec("limited", 5);
    limited.task.placement.max_replicas = 2;
    let id = cluster.create(limited).unwrap();
    assert_eq!(counts(&cluster, &id, &["n1", "n2"]), [2, 2]);
    let text = "no suitable node (max replicas per node limit exceed)";
    assert_eq!(waiting(&cluster, &id), [text]);
}

/// Host-mode ports of the running tasks, by node.
fn host_ports(cluster: &Cluster) -> Vec<(String, u16)> {
    let tasks = cluster.store.tasks();
    let numbered = tasks.flat_map(|task| {
        let node = String::from(&task.node.as_str()[..2]);
        task.host_ports()
            .map(move |port| (node.clone(), port.published_port))
    });
    let mut ports: Vec<_> = numbered.collect();
    ports.sort();
    ports
}

fn without_number() -> swarm_model::types::PortConfig {
    swarm_model::types::PortConfig {
        publish_mode: PublishMode::Host,
        ..port(0, 80)
    }
}

#[test]
fn tasks_of_one_node_get_different_numbers() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    // A process of n1 has the last number of the range, and the mesh has the one before.
    cluster.edit_node("n1", |node| {
        let held = swarm_model::types::HeldPort {
            port: 32_767,
            protocol: swarm_model::types::Protocol::Tcp,
        };
        node.description.as_mut().unwrap().held_ports.push(held);
    });
    let mut meshed = service_spec("meshed", 1);
    meshed.endpoint = Some(publish(&[port(32_766, 80)]));
    cluster.create(meshed).unwrap();
    let hosted = spec(4, |spec| spec.endpoint = Some(publish(&[without_number()])));
    cluster.create(hosted).unwrap();
    cluster.run();
    let expected = [
        ("n1", 32_764),
        ("n1", 32_765),
        ("n2", 32_765),
        ("n2", 32_767),
    ];
    let expected = expected.map(|(node, port)| (String::from(node), port));
    assert_eq!(host_ports(&cluster), expected);

    let mut taken = service_spec("taken", 1);
    taken.endpoint = Some(publish(&[port(32_764, 80)]));
    let refused = cluster.create(taken).unwrap_err().message;
    assert!(
        refused.contains("port '32764' is already in use by service 'web'"),
        "{refused}"
    );
    assert!(refused.contains("as a host-published port"), "{refused}");
}

#[test]
fn a_task_waits_while_no_number_is_free_on_its_node() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.edit_node("n1", |node| {
        let held = |port| swarm_model::types::HeldPort {
            port,
            protocol: swarm_model::types::Protocol::Tcp,
        };
        node.description.as_mut().unwrap().held_ports = (30_000..32_767).map(held).collect();
    });
    let hosted = spec(2, |spec| spec.endpoint = Some(publish(&[without_number()])));
    let id = cluster.create(hosted).unwrap();
    let text = "no suitable node (host-mode port already in use on 1 node)";
    assert_eq!(waiting(&cluster, &id), [text]);
}

/// Tasks are spread over the zones first. The one node of zone `b` gets as many as the three nodes
/// of zone `a` together.
#[test]
fn spread_preferences_come_before_the_nodes() {
    let mut cluster = Cluster::new(&["n1", "n2", "n3", "n4"]);
    for (name, zone) in [("n1", "a"), ("n2", "a"), ("n3", "a"), ("n4", "b")] {
        cluster.edit_node(name, |node| {
            node.spec
                .annotations
                .labels
                .insert("zone".into(), zone.into());
        });
    }
    let zones = spec(6, |spec| {
        spec.task.placement.spread = ["node.labels.zone".into()].into();
    });
    let id = cluster.create(zones).unwrap();
    assert_eq!(
        counts(&cluster, &id, &["n1", "n2", "n3", "n4"]),
        [1, 1, 1, 3]
    );
}

/// Half of the tasks are in each zone, and half of a zone's tasks in each of its racks.
#[test]
fn tasks_are_spread_over_several_levels() {
    let mut cluster = Cluster::new(&["n1", "n2", "n3", "n4"]);
    for (name, zone, rack) in [
        ("n1", "a", "1"),
        ("n2", "a", "1"),
        ("n3", "a", "2"),
        ("n4", "b", "1"),
    ] {
        cluster.edit_node(name, |node| {
            let labels = [("zone", zone), ("rack", rack)];
            let labels = labels.map(|(name, value)| (name.into(), value.into()));
            node.spec.annotations.labels = labels.into();
        });
    }
    let levels = spec(8, |spec| {
        let keys = ["node.labels.zone", "node.labels.rack"];
        spec.task.placement.spread = keys.map(String::from).into();
    });
    let id = cluster.create(levels).unwrap();
    assert_eq!(
        counts(&cluster, &id, &["n1", "n2", "n3", "n4"]),
        [1, 1, 2, 4]
    );
}

#[test]
fn a_node_where_the_service_failed_often_comes_last() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let mut spec = service_spec("web", 1);
    spec.task.restart = Some(swarm_model::types::RestartPolicy {
        delay: core::time::Duration::from_secs(1),
        ..swarm_model::types::RestartPolicy::default()
    });
    // n2 is full of others, so the task would always go to n1.
    let mut others = service_spec("others", 3);
    others.task.placement.constraints = ["node.hostname==n2".into()].into();
    cluster.create(others).unwrap();
    let id = cluster.create(spec).unwrap();
    cluster.run();
    let mut nodes = Vec::new();
    for _ in 0..6 {
        let task = cluster.running(&id)[0].clone();
        nodes.push(String::from(&task.node.as_str()[..2]));
        cluster.report(&task.id, TaskState::Failed, "");
        // Each task runs long enough that the pause between restarts does not grow.
        cluster.pass(core::time::Duration::from_secs(12));
    }
    assert_eq!(nodes, ["n1", "n1", "n1", "n1", "n1", "n2"]);
}
