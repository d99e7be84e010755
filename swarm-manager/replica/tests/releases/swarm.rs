//! A swarm whose objects refer to each other, which generated samples do not. It has an ingress
//! address, a volume with a standby copy, and a volume that two services have on different nodes.

use std::{fs, io, path::Path};

use swarm_manager_replica::snapshot_encoding::{read_store, write_store};
use swarm_model::{
    feature_level::CURRENT,
    labels::{ingress_address, volume::STANDBY},
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::{
        AddressHolder, Cluster, Generation, Mount, MountKind, Node, Standby, Task, TaskState,
        Volume, VolumeAccess, VolumeData, VolumeMount, VolumeUser,
    },
};
use swarm_samples::releases;

use crate::log::{id, plain, put};

const ADDRESS: &str = "192.0.2.10";
/// Each service with its node and its volume.
const SERVICES: [(&str, &str, &str); 3] = [
    ("db", "first", "data"),
    ("php", "first", "files"),
    ("nginx", "second", "files"),
];

fn cluster() -> Cluster {
    let mut cluster = Cluster {
        id: id("swarm"),
        feature_level: CURRENT,
        holders: vec![AddressHolder {
            address: ADDRESS.parse().unwrap(),
            node: id("first"),
            epoch: 3,
            successors: vec![id("second")],
            ..AddressHolder::default()
        }],
        ..Cluster::default()
    };
    let label = (ingress_address::ADDRESS.into(), ADDRESS.into());
    cluster.spec.annotations.labels.extend([label]);
    cluster
}

fn service_and_task((name, node, volume): (&str, &str, &str)) -> [Object; 2] {
    let mut service = plain(name);
    let label = (name == "db").then(|| (STANDBY.into(), "5m".into()));
    service.spec.annotations.labels.extend(label);
    service.spec.task.container.image = name.into();
    service.spec.task.container.mounts = vec![Mount {
        target: "/data".into(),
        read_only: false,
        kind: MountKind::Volume(VolumeMount {
            source: volume.into(),
            ..VolumeMount::default()
        }),
    }];
    let mut task = Task {
        id: id(name),
        spec: service.spec.task.clone(),
        service: service.id.clone(),
        service_annotations: service.spec.annotations.clone(),
        slot: 1,
        node: id(node),
        desired_state: TaskState::Running,
        ..Task::default()
    };
    task.status.state = TaskState::Running;
    [Object::Service(service.into()), Object::Task(task)]
}

fn volume(name: &str) -> Volume {
    let services = SERVICES.iter().filter(|it| it.2 == name);
    let users = services.map(|it| VolumeUser {
        service: it.0.into(),
        access: VolumeAccess::Exclusive,
        is_active: true,
        ..VolumeUser::default()
    });
    Volume {
        name: name.into(),
        id: id(name),
        node: id("first"),
        data: VolumeData::Present,
        epoch: 1,
        users: users.collect(),
        ..Volume::default()
    }
}

fn standby() -> Standby {
    Standby {
        service: "db".into(),
        node: id("second"),
        group: vec!["data".into()],
        cycle: 2,
        ended: 2,
        copy: Some(Generation {
            id: id("data"),
            cycle: 2,
            group: vec!["data".into()],
            ..Generation::default()
        }),
        copy_node: id("second"),
        ..Standby::default()
    }
}

fn write(directory: &Path) -> io::Result<()> {
    let node = |name| Node {
        id: id(name),
        ..Node::default()
    };
    let (mut data, mut files) = (volume("data"), volume("files"));
    data.standby = Some(standby());
    files.add_other_copy(&id("second"), true);
    let mut objects = vec![Object::Cluster(cluster())];
    objects.extend(["first", "second"].map(node).map(Object::Node));
    objects.extend(SERVICES.into_iter().flat_map(service_and_task));
    objects.extend([data, files].map(Object::Volume));
    let (mut store, mut content) = (Store::new(), Vec::new());
    for (index, object) in (1..).zip(objects) {
        let transaction = Transaction {
            now: Timestamp(index),
            changes: vec![put(object)],
            author: String::new(),
        };
        store.apply(index, transaction).unwrap();
    }
    write_store(&store, &mut content)?;
    fs::write(directory.join("snapshot.cbor"), content)
}

#[test]
fn the_swarm_of_every_release_keeps_its_ingress_address_and_the_copies_of_its_volumes() {
    for release in releases("swarm", write).unwrap() {
        let snapshot = fs::read(release.join("snapshot.cbor")).unwrap();
        let store = read_store(snapshot.as_slice()).unwrap();
        let stored = store.cluster().unwrap();
        assert_eq!(stored.holders, cluster().holders);
        let addresses = ingress_address::addresses(&stored.spec.annotations.labels);
        assert_eq!(addresses.unwrap(), [stored.holders[0].address]);
        assert_eq!(store.volume("data").unwrap().standby, Some(standby()));
        let files = store.volume("files").unwrap();
        assert_eq!(files.node, id("first"));
        assert!(files.other_copy(&id("second")).unwrap().has_data);
        for (service, node, volume) in SERVICES {
            assert!(store.volume(volume).unwrap().user(service).is_some());
            assert_eq!(store.task(&id(service)).unwrap().node, id(node));
        }
    }
}
