//! Tests of the reducer: transactions, versions, unique names, recent changes and snapshots.

mod references;

use alloc::{string::String, vec::Vec};

use swarm_model::{
    error::{Code, ControlError},
    store::{Change, Event, Kind, Object, ObjectId, Store, StoreError, Transaction, size_of},
    types::{FeatureLevel, Meta, Network, TaskState, TaskStatus, Version},
};

use crate::{
    fixtures::{at, attach, id, network_spec, node, port, publish, service_spec},
    leader::Report,
    testing::Cluster,
};

fn network(name: &str) -> Network {
    Network {
        id: id(name),
        meta: Meta::default(),
        spec: network_spec(name),
        ..Network::default()
    }
}

fn version_of(store: &Store, name: &str) -> Option<u64> {
    let id = ObjectId::Network(id(name));
    store.version(&id).map(|version| version.0)
}

#[test]
fn the_version_is_the_index_of_the_last_write() {
    let mut store = Store::new();
    let create = Transaction::new(at(1)).create(Object::Network(network("a")));
    let events = store.apply(5, create).unwrap();
    let mut stored = network("a");
    stored.meta = Meta {
        version: Version(5),
        created_at: at(1),
        updated_at: at(1),
        ..Meta::default()
    };
    assert_eq!(events, [Event::Created(Object::Network(stored.clone()))]);
    let put = Transaction::new(at(2)).put(Object::Network(network("a")), Version(5));
    let events = store.apply(9, put).unwrap();
    let old = Object::Network(stored.clone());
    stored.meta.version = Version(9);
    stored.meta.updated_at = at(2);
    let new = Object::Network(stored.clone());
    assert_eq!(events, [Event::Updated { old, new }]);
    let remove = Transaction::new(at(3)).remove(ObjectId::Network(id("a")), Version(9));
    let events = store.apply(10, remove).unwrap();
    assert_eq!(events, [Event::Removed(Object::Network(stored))]);
    assert_eq!(version_of(&store, "a"), None);
}

/// Most of the log consists of the states of tasks.
#[test]
fn a_task_that_advances_is_written_without_its_specification() {
    for (level, is_short) in [(1, false), (2, true)] {
        let mut cluster = Cluster::new(&["n1"]);
        let mut object = cluster.store.cluster().unwrap().clone();
        let version = object.meta.version;
        object.feature_level = FeatureLevel(level);
        cluster.commit(Transaction::new(cluster.now).put(Object::Cluster(object), version));
        let mut spec = service_spec("web", 1);
        spec.task.container.env = ["x".repeat(10_000)].into();
        let service = cluster.create(spec).unwrap();
        let task = cluster.store.tasks_of_service(&service).next();
        let task = task.unwrap().clone();
        let status = TaskStatus {
            state: TaskState::Running,
            ..TaskStatus::default()
        };
        let report = Report::Tasks([(task.id.clone(), status.clone())].into());
        let written = cluster.decide(&task.node, &report).transaction;
        assert_eq!(size_of(&written) < 1000, is_short, "{written:?}");
        cluster.commit(written);
        let stored = cluster.store.task(&task.id).unwrap();
        assert_eq!((&stored.status, &stored.spec), (&status, &task.spec));
        assert!(stored.meta.version > task.meta.version);
    }
}

#[test]
fn a_refused_transaction_changes_nothing() {
    let mut store = Store::new();
    let create = Transaction::new(at(1)).create(Object::Network(network("a")));
    store.apply(1, create).unwrap();
    let before = store.clone();
    let stale = Transaction::new(at(2))
        .create(Object::Network(network("b")))
        .put(Object::Network(network("a")), Version(7));
    assert_eq!(
        store.apply(2, stale),
        Err(StoreError::Stale {
            id: ObjectId::Network(id("a")),
            expected: Version(7),
            found: Version(1),
        })
    );
    assert_eq!(version_of(&store, "b"), None);
    assert_eq!(store.tables(), before.tables());
}

#[test]
fn a_name_is_unique_but_can_move_to_another_object_in_one_transaction() {
    let mut store = Store::new();
    let create = Transaction::new(at(1)).create(Object::Network(network("a")));
    store.apply(1, create).unwrap();
    let mut other = network("b");
    other.spec.annotations.name = String::from("a");
    let taken = Transaction::new(at(2)).create(Object::Network(other.clone()));
    let refused = store.apply(2, taken).unwrap_err();
    assert_eq!(
        refused,
        StoreError::NameTaken {
            kind: Kind::Network,
            name: String::from("a"),
        }
    );
    assert_eq!(ControlError::from(refused).code, Code::AlreadyExists);
    let hand_over = Transaction::new(at(3))
        .remove(ObjectId::Network(id("a")), Version(1))
        .create(Object::Network(other));
    store.apply(3, hand_over).unwrap();
    assert_eq!(store.network_by_name("a").unwrap().id, id("b"));
}

#[test]
fn a_write_without_an_expected_version_is_not_checked() {
    let mut store = Store::new();
    for index in 1..4 {
        let blind = Transaction {
            author: String::new(),
            now: at(index),
            changes: [Change::Put {
                object: Object::Node(node("n1")),
                expect: None,
            }]
            .into(),
        };
        store.apply(index, blind).unwrap();
    }
    let meta = store.node(&id("n1")).unwrap().meta;
    assert_eq!(
        (meta.version, meta.created_at, meta.updated_at),
        (Version(3), at(1), at(3))
    );
}

#[test]
fn recent_changes_are_listed_until_a_snapshot_is_loaded() {
    let mut store = Store::new();
    for (index, name) in [(3, "a"), (4, "b"), (8, "c")] {
        let create = Transaction::new(at(1)).create(Object::Network(network(name)));
        store.apply(index, create).unwrap();
    }
    let since = |store: &Store, index| -> Option<Vec<ObjectId>> {
        let changes = store.changes_since(index)?;
        Some(changes.map(|touched| touched.id.clone()).collect())
    };
    let ids = |names: &[&str]| -> Vec<ObjectId> {
        names
            .iter()
            .map(|name| ObjectId::Network(id(name)))
            .collect()
    };
    assert_eq!(since(&store, 0), Some(ids(&["a", "b", "c"])));
    assert_eq!(since(&store, 3), Some(ids(&["b", "c"])));
    assert_eq!(since(&store, 8), Some(Vec::new()));
    let mut loaded = Store::at_index(store.index());
    store.objects().for_each(|object| loaded.restore(object));
    assert_eq!(since(&loaded, 3), None);
    assert_eq!(since(&loaded, 8), Some(Vec::new()));
}

/// A loaded snapshot has the same indexes as the store that it was made from.
#[test]
fn a_snapshot_restores_objects_and_indexes() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let network = cluster.create_network("app");
    let mut spec = service_spec("web", 3);
    spec.task.networks = [attach(&network)].into();
    spec.endpoint = Some(publish(&[port(8080, 80)]));
    let service = cluster.create(spec).unwrap();
    cluster.run();
    let text = serde_json::to_string(&cluster.store).unwrap();
    let loaded: Store = serde_json::from_str(&text).unwrap();
    assert_eq!(loaded, cluster.store, "indexes included");
    assert_eq!(loaded.tasks_of_service(&service).count(), 3);
    let holder = loaded.port_holder(swarm_model::types::Protocol::Tcp, 8080);
    assert_eq!(holder.map(|found| &found.id), Some(&service));
}

/// A clone shares the objects with the store but does not change with it.
#[test]
fn a_clone_does_not_change_with_the_store() {
    let mut store = Store::new();
    let create = Transaction::new(at(1)).create(Object::Network(network("a")));
    store.apply(1, create).unwrap();
    let cloned = store.clone();
    let remove = Transaction::new(at(2)).remove(ObjectId::Network(id("a")), Version(1));
    store.apply(2, remove).unwrap();
    assert_eq!(version_of(&cloned, "a"), Some(1));
    assert_eq!(version_of(&store, "a"), None);
}
