//! A log with every kind of change, and with every field and variant of the objects. For each rule
//! of the store it also has a transaction that the rule refuses.

use std::{collections::BTreeMap, str::FromStr};

use openraft::EntryPayload;
use serde::de::DeserializeOwned;
use swarm_manager_replica::types::{Command, Entry, LogId, Member, Payload, Vote};
use swarm_model::{
    feature_level::CURRENT,
    id::ServiceId,
    store::{Change, Object, ObjectId, Transaction},
    time::Timestamp,
    types::{
        Cluster, FileReference, Network, NetworkAttachmentConfig, Node, Role, START_AFTER_LABEL,
        Service, StoredFile, Task, TaskProgress, Version,
    },
};
use swarm_samples::samples;

/// A transaction, and whether the store refuses it.
type Step = (Vec<Change>, bool);

/// The entries, and the indexes of the refused ones.
pub(crate) fn log() -> (Vec<Entry>, Vec<u64>) {
    let first = Member {
        node_id: "0123456789abcdefghijklmno".to_owned(),
        addr: "10.0.0.1:2377".to_owned(),
    };
    let members = openraft::Membership::from(BTreeMap::from([(7, first)]));
    let mut entries = vec![entry(0, EntryPayload::Membership(members))];
    entries.push(entry(1, EntryPayload::Blank));
    let mut refused = Vec::new();
    for (index, (changes, is_refused)) in (2..).zip(steps()) {
        let now = Timestamp(index * 1_000_000_000);
        let author = String::from("jo");
        let command = Command::new(Transaction {
            now,
            changes,
            author,
        });
        entries.push(entry(index, EntryPayload::Normal(command)));
        refused.extend(is_refused.then_some(index));
    }
    (entries, refused)
}

fn entry(index: u64, payload: Payload) -> Entry {
    Entry {
        log_id: LogId::new(Vote::new(1, 7).leader_id, index),
        payload,
    }
}

fn steps() -> Vec<Step> {
    let accept = |object| (vec![put(object)], false);
    let mut steps = vec![(all::<ObjectId>().into_iter().map(remove).collect(), false)];
    steps.extend(all().into_iter().map(Object::File).map(accept));
    steps.push((vec![put(Object::Service(Box::new(meshed())))], true)); // there is no ingress network yet
    for mut cluster in all::<Cluster>() {
        // The samples contain any number here, and a manager refuses the state of a later release.
        cluster.feature_level = CURRENT;
        steps.push(accept(Object::Cluster(cluster)));
    }
    steps.extend(all().into_iter().map(Object::Network).map(accept));
    steps.extend(
        all()
            .into_iter()
            .map(Box::new)
            .map(Object::Service)
            .map(accept),
    );
    steps.extend(all().into_iter().map(Object::Task).map(accept));
    steps.extend(all().into_iter().map(Object::Volume).map(accept));
    steps.extend(all().into_iter().map(Object::Bans).map(accept));
    steps.extend(all().into_iter().map(Object::User).map(accept));
    steps.extend(all().into_iter().map(Object::Release).map(accept));
    steps.extend(
        all()
            .into_iter()
            .map(Box::new)
            .map(Object::Revision)
            .map(accept),
    );
    for node in all::<Node>() {
        // A change of the role would be a demotion, which a separate rule checks.
        steps.push((vec![remove(ObjectId::Node(node.id.clone()))], false));
        steps.push(accept(Object::Node(node)));
    }
    steps.extend(tasks());
    steps.extend(names());
    steps.extend(networks());
    steps.extend(services());
    steps.extend(files());
    steps.extend(file_versions());
    steps.extend(start_order());
    steps.extend(managers());
    steps
}

/// Changes of a task's progress.
fn tasks() -> Vec<Step> {
    let id = one::<Task>().id;
    let advance = |progress, expect| {
        let id = id.clone();
        vec![Change::Advance {
            id,
            progress,
            expect,
        }]
    };
    let mut steps: Vec<Step> = all()
        .into_iter()
        .map(|progress| (advance(progress, None), false))
        .collect();
    steps.push((advance(TaskProgress::default(), Some(Version(999))), true));
    steps
}

/// Rules about versions and names, and transactions of which only a part is valid.
fn names() -> Vec<Step> {
    let (ours, free) = (one::<Network>(), network("free"));
    let stale = Change::Put {
        object: Object::Network(ours.clone()),
        expect: Some(Version(999)),
    };
    let mut taken = network("taken");
    taken.spec.annotations.name = ours.spec.annotations.name;
    let mut second = one::<Cluster>();
    second.id = id("second");
    vec![
        (vec![stale.clone()], true),
        (vec![put(Object::Network(free)), stale], true),
        (vec![put(Object::Network(taken))], true),
        (vec![put(Object::Cluster(second))], true),
    ]
}

/// Rules about subnets, the single ingress network, and networks in use.
fn networks() -> Vec<Step> {
    let mut ours = one::<Network>();
    let mut overlapping = network("overlapping");
    overlapping.spec.ipam.clone_from(&ours.spec.ipam);
    // The samples have no IPv4, and so no subnet that could overlap.
    (ours.spec.no_ipv4, overlapping.spec.no_ipv4) = (false, false);
    let mut ingress = network("ingress");
    ingress.spec.ingress = true;
    let user = attached("user", "app");
    vec![
        (vec![put(Object::Service(Box::new(meshed())))], false),
        (vec![put(Object::Network(ours.clone()))], false),
        (vec![put(Object::Network(overlapping))], true),
        (vec![put(Object::Network(ingress))], true),
        (vec![put(Object::Network(network("app")))], false),
        (vec![put(Object::Service(Box::new(user)))], false),
        (vec![remove(ObjectId::Network(id("app")))], true),
        (vec![remove(ObjectId::Network(ours.id))], true),
    ]
}

/// Rules about the networks and ports that services need.
fn services() -> Vec<Step> {
    let mut same_port = meshed();
    same_port.id = id("other");
    same_port.spec.annotations.name = String::from("other");
    let mut heir = attached("heir", "app");
    heir.spec.annotations.name = String::from("user");
    let handed_over = vec![
        remove(ObjectId::Service(id("user"))),
        put(Object::Service(Box::new(heir))),
    ];
    vec![
        (vec![put(Object::Service(Box::new(same_port)))], true),
        (
            vec![put(Object::Service(Box::new(attached("lost", "gone"))))],
            true,
        ),
        (handed_over, false),
    ]
}

/// Rules about the names of secrets and configs, and about those in use.
fn files() -> Vec<Step> {
    // The samples are retired, and so have no name that could be taken.
    let current = StoredFile {
        retired: false,
        ..one()
    };
    let mut taken = current.clone();
    taken.id = id("taken");
    let mut user = attached("reader", "app");
    user.spec.task.container.secrets = vec![FileReference {
        file: id("gone"),
        ..FileReference::default()
    }];
    let used = ObjectId::File(taken.kind, one::<StoredFile>().id);
    vec![
        (vec![put(Object::File(current))], false),
        (vec![put(Object::File(taken))], true),
        (vec![put(Object::Service(Box::new(user)))], true),
        (vec![remove(used)], true),
    ]
}

/// Rules about versions: one transaction retires a secret, gives its name to the successor, and
/// refers a service to that one.
fn file_versions() -> Vec<Step> {
    let version = |name: &str, retired| {
        let mut file = StoredFile {
            id: id(name),
            retired,
            ..StoredFile::default()
        };
        file.spec.annotations.name = String::from("password");
        file.spec.data = name.as_bytes().to_vec().into();
        put(Object::File(file))
    };
    let reader = |file: &str| {
        let mut service = plain("login");
        service.spec.task.container.secrets = vec![FileReference {
            file: id(file),
            name: String::from("password"),
            ..FileReference::default()
        }];
        put(Object::Service(Box::new(service)))
    };
    vec![
        (vec![version("old", false)], false),
        (vec![reader("old")], false),
        (vec![version("new", false)], true),
        (
            vec![version("old", true), version("new", false), reader("new")],
            false,
        ),
    ]
}

/// The rule that services do not wait for each other in a cycle.
fn start_order() -> Vec<Step> {
    let waiting = |name: &str, after: &str| {
        let mut service = plain(name);
        let label = (START_AFTER_LABEL.into(), format!("{after}:healthy"));
        service.spec.annotations.labels.extend([label]);
        vec![put(Object::Service(Box::new(service)))]
    };
    vec![(waiting("web", "db"), false), (waiting("db", "web"), true)]
}

/// The rule that the last manager cannot be demoted.
fn managers() -> Vec<Step> {
    let mut manager = one::<Node>();
    manager.spec.role = Role::Manager;
    let mut demoted = manager.clone();
    demoted.spec.role = Role::Worker;
    vec![
        (vec![remove(ObjectId::Node(manager.id.clone()))], false),
        (vec![put(Object::Node(manager))], false),
        (vec![put(Object::Node(demoted))], true),
    ]
}

fn all<T: DeserializeOwned>() -> Vec<T> {
    samples().unwrap()
}

fn one<T: DeserializeOwned>() -> T {
    all().swap_remove(0)
}

pub(crate) fn id<T: FromStr<Err: std::fmt::Debug>>(name: &str) -> T {
    format!("{name:0<25}").parse().unwrap()
}

pub(crate) fn put(object: Object) -> Change {
    let expect = None;
    Change::Put { object, expect }
}

fn remove(id: ObjectId) -> Change {
    Change::Remove { id, expect: None }
}

/// A network without a requested subnet that is not the ingress network.
fn network(name: &str) -> Network {
    let mut network: Network = one();
    network.id = id(name);
    network.spec.annotations.name = String::from(name);
    network.spec.ingress = false;
    network.spec.ipam.clear();
    network.allocation = None;
    network
}

/// A service that publishes a port through the routing mesh and has no network.
fn meshed() -> Service {
    let mut service: Service = one();
    service.spec.task.networks.clear();
    service
}

/// A service on one network that publishes no ports.
fn attached(name: &str, network: &str) -> Service {
    let mut service: Service = one();
    service.id = id::<ServiceId>(name);
    service.spec.annotations.name = String::from(name);
    service.spec.endpoint = None;
    service.endpoint = None;
    service.spec.task.networks = vec![NetworkAttachmentConfig {
        network: id(network),
        ..NetworkAttachmentConfig::default()
    }];
    service
}

/// A service that refers to nothing.
pub(crate) fn plain(name: &str) -> Service {
    let mut service = Service {
        id: id(name),
        ..Service::default()
    };
    service.spec.annotations.name = String::from(name);
    service
}
