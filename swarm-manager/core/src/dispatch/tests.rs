//! The assignment sets of nodes, and the deltas between them.

use alloc::{
    string::{String, ToString as _},
    vec::Vec,
};
use core::net::Ipv4Addr;

use swarm_model::{
    assignments::{
        Assignment, AssignmentKey, Assignments, Delta, EndpointInfo, ServiceInfo, apply, key_of,
        snapshot,
    },
    id::{NetworkId, NodeId, Random as _},
    store::Store,
    types::{
        Condition, ConditionKind, ContainerStatus, EndpointMode, EndpointSpec, FileKind, Meta,
        PublishMode, Task, TaskState, TaskStatus,
    },
};

use super::{Cursor, Feed, assignments_for};
use crate::{
    control,
    fixtures::{SeededRandom, attach, id, port, publish, service_spec},
    leader::Report,
    testing::Cluster,
};

mod resume;

/// The set as text, without tasks.
fn lines(set: &Assignments) -> Vec<String> {
    let line = |item: &Assignment| match item {
        Assignment::Task(_) => None,
        Assignment::Network(network) => {
            Some(alloc::format!("network {}", network.spec.annotations.name))
        }
        Assignment::Endpoint(endpoint) => {
            let serving = if endpoint.serving { " serving" } else { "" };
            let draining = if endpoint.draining { " draining" } else { "" };
            let node = &endpoint.node.as_str()[..2];
            Some(alloc::format!(
                "endpoint {} on {node}{serving}{draining}",
                endpoint.address
            ))
        }
        Assignment::Service(service) => Some(alloc::format!("service {}", service.name)),
        Assignment::Peer(peer) => Some(alloc::format!("peer {}", peer.hostname)),
        Assignment::ThisNode(own) => Some(alloc::format!("this node {:?}", own.addresses)),
        Assignment::IngressAddress(own) => Some(alloc::format!("own {}", own.address)),
        Assignment::File(file) => Some(alloc::format!("file of {:?}", file.data)),
        Assignment::Container(own) => Some(alloc::format!("container {}", own.names[0])),
        Assignment::Volume(info) => Some(alloc::format!("volume {}", info.volume.name)),
        Assignment::Holder(holder) => Some(alloc::format!("holder of {}", holder.address)),
        Assignment::Bans(shard) => Some(alloc::format!("bans {}", shard.number)),
    };
    let mut lines: Vec<String> = set.values().filter_map(line).collect();
    lines.sort();
    lines
}

fn tasks(set: &Assignments) -> usize {
    let task = |item: &&Assignment| matches!(item, Assignment::Task(_));
    set.values().filter(task).count()
}

fn published_and_private() -> Cluster {
    let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
    let network = cluster.create_network("app");
    let mut web = service_spec("web", 1);
    web.task.networks = [attach(&network)].into();
    web.task.placement.constraints = ["node.hostname==n2".into()].into();
    web.endpoint = Some(publish(&[port(8080, 80)]));
    cluster.create(web).unwrap();
    let mut db = service_spec("db", 1);
    db.task.networks = [attach(&network)].into();
    db.task.placement.constraints = ["node.hostname==n1".into()].into();
    cluster.create(db).unwrap();
    cluster.run();
    cluster
}

#[test]
fn a_node_knows_the_mesh_and_the_networks_of_its_tasks() {
    let cluster = published_and_private();
    let set = assignments_for(&cluster.store, &id("n1"));
    assert_eq!(
        lines(&set),
        [
            "endpoint 10.0.0.3 on n2 serving",
            "endpoint 10.0.0.5 on n1 serving",
            "endpoint 10.255.0.2 on n1",
            "endpoint 10.255.0.3 on n2",
            "endpoint 10.255.0.4 on n3",
            "endpoint 10.255.0.6 on n2 serving",
            "network app",
            "network ingress",
            "own 10.255.0.2",
            "peer n2",
            "peer n3",
            "service db",
            "service web",
        ]
    );
    assert_eq!(tasks(&set), 1);
    // n3 has no tasks, so it needs the mesh only.
    let set = assignments_for(&cluster.store, &id("n3"));
    assert_eq!(
        lines(&set),
        [
            "endpoint 10.255.0.2 on n1",
            "endpoint 10.255.0.3 on n2",
            "endpoint 10.255.0.4 on n3",
            "endpoint 10.255.0.6 on n2 serving",
            "network ingress",
            "own 10.255.0.4",
            "peer n1",
            "peer n2",
            "service web",
        ]
    );
    assert_eq!(tasks(&set), 0);
    assert!(assignments_for(&cluster.store, &id("unknown")).is_empty());
}

/// Its connections go on until its tasks end, and so must the rules for them.
#[test]
fn a_node_keeps_a_removed_service_until_its_last_endpoint_is_gone() {
    let cluster = published_and_private();
    let all = assignments_for(&cluster.store, &id("n3"));
    let is_service = |key: &AssignmentKey| matches!(key, AssignmentKey::Service(_));
    let is_endpoint = |key: &AssignmentKey| matches!(key, AssignmentKey::Endpoint(..));
    let without = |is_gone: &dyn Fn(&AssignmentKey) -> bool| {
        let mut left = all.clone();
        for key in all.keys().filter(|key| is_gone(key)) {
            left.remove(key);
        }
        left
    };
    let removals = |is_gone: &dyn Fn(&AssignmentKey) -> bool| Delta {
        removals: all.keys().filter(|key| is_gone(key)).cloned().collect(),
        ..Delta::default()
    };
    let services = |set: &Assignments| {
        let services = set.values().filter_map(Assignment::service);
        services.map(|service| service.removed).collect::<Vec<_>>()
    };
    // By a change, and by the first message of a session.
    for delta in [removals(&is_service), snapshot(&without(&is_service), 7)] {
        let mut set = all.clone();
        apply(&mut set, delta);
        assert_eq!(services(&set), [true]);
        apply(&mut set, removals(&is_endpoint));
        assert!(services(&set).is_empty());
    }
    let mut set = all.clone();
    apply(&mut set, snapshot(&all, 8));
    assert_eq!(services(&set), [false]);
}

/// An update changes them before the first task is replaced.
#[test]
fn a_node_keeps_ports_and_virtual_ips_until_the_tasks_that_served_them_are_gone() {
    let cluster = published_and_private();
    let mut set = assignments_for(&cluster.store, &id("n3"));
    let web = |set: &Assignments| set.values().find_map(Assignment::service).unwrap().clone();
    let mut updated = web(&set);
    let port = updated.ports.remove(0);
    let virtual_ip = updated.virtual_ips.remove(0);
    let labels = core::mem::take(&mut updated.labels);
    let is_of_task =
        |item: &&Assignment| matches!(item, Assignment::Endpoint(found) if found.task.is_some());
    let former_endpoints: Vec<AssignmentKey> =
        set.values().filter(is_of_task).map(key_of).collect();
    // The first task of the new version comes with the change.
    let Some(Assignment::Endpoint(mut new)) = set.values().find(is_of_task).cloned() else {
        panic!("a task");
    };
    new.task = Some(id("new"));
    new.address = Ipv4Addr::new(10, 9, 9, 9);
    let delta = Delta {
        upserts: [Assignment::Service(updated), Assignment::Endpoint(new)].into(),
        ..Delta::default()
    };
    apply(&mut set, delta);
    let former = &web(&set).former[0];
    assert_eq!(
        (&former.ports[..], &former.virtual_ips[..], &former.labels),
        (&[port][..], &[virtual_ip][..], &labels)
    );
    let all = set.clone();
    apply(&mut set, snapshot(&all, 9));
    assert_eq!(web(&set).former.len(), 1);
    let delta = Delta {
        removals: former_endpoints,
        ..Delta::default()
    };
    apply(&mut set, delta);
    assert!(web(&set).former.is_empty());
}

/// A worker shows its users the networks that it was assigned. Allocating an address does not count
/// as a change of the network.
#[test]
fn a_node_knows_when_its_networks_were_made_and_not_which_address_comes_next() {
    let mut cluster = published_and_private();
    let key = AssignmentKey::Network(cluster.store.ingress_network().unwrap().id.clone());
    let network = |cluster: &Cluster| {
        let set = assignments_for(&cluster.store, &id("n1"));
        match set.get(&key) {
            Some(Assignment::Network(network)) => network.clone(),
            other => panic!("{other:?}"),
        }
    };
    let before = network(&cluster);
    let stored = cluster.store.ingress_network().unwrap().meta;
    assert_eq!(before.meta.created_at, stored.created_at);
    let mut spec = service_spec("more", 1);
    spec.endpoint = Some(publish(&[port(9090, 80)]));
    cluster.create(spec).unwrap();
    assert_ne!(cluster.store.ingress_network().unwrap().meta, stored);
    assert_eq!(network(&cluster), before);
}

/// The agent stops an unhealthy container, which may take as long as the container likes.
#[test]
fn an_unhealthy_task_gets_no_new_connections_while_it_is_stopped() {
    let mut cluster = published_and_private();
    let task = cluster.store.tasks_of_node(&id("n1")).next();
    let task = task.unwrap().clone();
    let container = ContainerStatus {
        unhealthy: true,
        ..ContainerStatus::default()
    };
    let status = TaskStatus {
        container: Some(container),
        ..task.status
    };
    let report = Report::Tasks([(task.id, status)].into());
    cluster.send_report(&id("n1"), &report);
    let set = assignments_for(&cluster.store, &id("n1"));
    let line = "endpoint 10.0.0.5 on n1 serving draining";
    assert!(lines(&set).iter().any(|found| found == line), "{set:?}");
    assert!(
        set.values()
            .filter_map(Assignment::endpoint)
            .all(|it| !it.stopping)
    );
}

#[test]
fn a_task_of_unknown_health_gets_connections_only_while_no_other_is_healthy() {
    let mut cluster = published_and_private();
    let mut spec = service_spec("checked", 2);
    spec.endpoint = Some(publish(&[port(9090, 80)]));
    let service = cluster.create(spec).unwrap();
    cluster.run();
    let tasks: Vec<Task> = cluster.running(&service).into_iter().cloned().collect();
    for (states, expected) in [
        (["unknown", "healthy"], [false, true]),
        (["unknown", "unknown"], [true, true]),
        (["healthy", "unknown"], [true, false]),
        (["unhealthy", "unknown"], [false, true]),
    ] {
        for (task, state) in tasks.iter().zip(states) {
            let mut status = task.status.clone();
            status.container.get_or_insert_default().unhealthy = state == "unhealthy";
            status.set_conditions(
                (state == "unknown").then(|| Condition::new(ConditionKind::HealthUnknown, state)),
            );
            cluster.send_report(
                &task.node,
                &Report::Tasks([(task.id.clone(), status)].into()),
            );
        }
        let set = assignments_for(&cluster.store, &id("n3"));
        let endpoints = set.values().filter_map(Assignment::endpoint);
        let backends =
            EndpointInfo::backends(endpoints.filter(|it| it.service.as_ref() == Some(&service)));
        let chosen = [0, 1].map(|at| {
            backends
                .iter()
                .any(|it| it.task.as_ref() == Some(&tasks[at].id))
        });
        assert_eq!(chosen, expected, "{states:?}");
        assert_eq!(cluster.store.tasks_of_service(&service).count(), 2);
    }
}

#[test]
fn a_node_that_is_down_is_not_a_peer() {
    let mut cluster = published_and_private();
    cluster.silent.push(id("n2"));
    cluster.pass(core::time::Duration::from_secs(3));
    let set = assignments_for(&cluster.store, &id("n3"));
    assert_eq!(
        lines(&set),
        [
            "endpoint 10.255.0.2 on n1",
            "endpoint 10.255.0.4 on n3",
            "network ingress",
            "own 10.255.0.4",
            "peer n1",
            "service web",
        ]
    );
}

#[test]
fn aliases_stand_for_tasks_where_there_is_no_vip() {
    let mut cluster = Cluster::new(&["n1"]);
    let network = cluster.create_network("app");
    let mut spec = service_spec("web", 1);
    spec.task.networks = [attach(&network)].into();
    spec.task.networks[0].aliases = ["www".into()].into();
    spec.endpoint = Some(EndpointSpec {
        mode: EndpointMode::DnsRoundRobin,
        ports: Vec::new(),
    });
    cluster.create(spec).unwrap();
    cluster.run();
    let set = assignments_for(&cluster.store, &id("n1"));
    let names = set.values().find_map(|item| match item {
        Assignment::Endpoint(endpoint) if endpoint.task.is_some() => Some(&endpoint.names),
        Assignment::Endpoint(_)
        | Assignment::Task(_)
        | Assignment::Network(_)
        | Assignment::Service(_)
        | Assignment::Peer(_)
        | Assignment::ThisNode(_)
        | Assignment::IngressAddress(_)
        | Assignment::File(_)
        | Assignment::Container(_)
        | Assignment::Volume(_)
        | Assignment::Holder(_)
        | Assignment::Bans(_) => None,
    });
    let task = cluster.store.tasks().next().unwrap();
    assert_eq!(*names.unwrap(), [task.container_name(), "www".to_string()]);
}

/// A node's session: its place in the feed, and what its agent has.
#[derive(Default)]
struct AgentSession {
    cursor: Cursor<Assignment>,
    held: Assignments,
    deltas: usize,
    /// The store's index at the last update.
    index: Option<u64>,
}

impl AgentSession {
    /// Sends the node what has changed for it, if the feed says that something may have.
    fn update(&mut self, feed: &mut Feed<Assignment>, store: &Store, node: &NodeId) {
        feed.sync(store);
        let since = self.index.replace(store.index());
        let is_due = since.is_none_or(|since| feed.audience(since)(node));
        if is_due && let Some(delta) = feed.next(store, node, &mut self.cursor) {
            self.deltas += 1;
            apply(&mut self.held, delta);
        }
        let fresh = assignments_for(store, node);
        assert_eq!(normalized(&self.held), normalized(&fresh), "{node}");
    }
}

/// A set without the progress of tasks, which their node has itself reported, and without what it
/// keeps of services by itself.
fn normalized(set: &Assignments) -> Assignments {
    let item = |item: &Assignment| {
        if let Assignment::Service(service) = item {
            return Assignment::Service(ServiceInfo {
                former: Vec::new(),
                ..service.clone()
            });
        }
        let Assignment::Task(task) = item else {
            return item.clone();
        };
        let has_run = task.status.state >= TaskState::Running;
        Assignment::Task(Task {
            meta: Meta::default(),
            status: TaskStatus {
                state: TaskState::Assigned.max(if has_run {
                    TaskState::Running
                } else {
                    TaskState::New
                }),
                ..TaskStatus::default()
            },
            started: None,
            draining: false,
            ..task.clone()
        })
    };
    let is_removed =
        |item: &Assignment| matches!(item, Assignment::Service(service) if service.removed);
    set.iter()
        .filter(|(_, found)| !is_removed(found))
        .map(|(key, found)| (key.clone(), item(found)))
        .collect()
}

/// Each of them costs the node a sync of its disk and a new plan of its data path.
#[test]
fn a_node_is_not_sent_the_states_that_it_has_reported() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.conduct = |task, _now| task.status.state;
    let service = cluster.create(service_spec("alone", 1)).unwrap();
    cluster.run();
    let (mut feed, mut agent) = (Feed::new(Assignment::clone), AgentSession::default());
    agent.update(&mut feed, &cluster.store, &id("n1"));
    let task = cluster.store.tasks_of_service(&service).next().unwrap();
    let task = task.id.clone();
    for (state, deltas) in [
        (TaskState::Accepted, 1),
        (TaskState::Preparing, 1),
        (TaskState::Starting, 1),
        (TaskState::Running, 2),
        (TaskState::Failed, 2),
    ] {
        cluster.report(&task, state, "");
        agent.update(&mut feed, &cluster.store, &id("n1"));
        assert_eq!(agent.deltas, deltas, "{state:?}");
    }
}

#[test]
fn a_task_without_networks_concerns_only_its_node() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let service = cluster.create(service_spec("alone", 1)).unwrap();
    cluster.run();
    let mut feed = Feed::new(Assignment::clone);
    feed.sync(&cluster.store);
    let since = cluster.store.index();
    let task = cluster.running(&service)[0].clone();
    let failed = TaskStatus {
        state: TaskState::Failed,
        timestamp: cluster.now,
        ..TaskStatus::default()
    };
    let decided = cluster.decide(&task.node, &Report::Tasks([(task.id, failed)].into()));
    cluster.commit(decided.transaction);
    feed.sync(&cluster.store);
    let nodes = ["n1", "n2", "removed"].map(id::<NodeId>).into_iter();
    let due: Vec<NodeId> = nodes.filter(feed.audience(since)).collect();
    assert_eq!(due, [task.node, id("removed")]);
}

#[test]
fn only_nodes_that_can_see_a_change_get_a_delta() {
    let mut cluster = published_and_private();
    let mut feed = Feed::new(Assignment::clone);
    let names = ["n1", "n2", "n3"];
    let mut all: [AgentSession; 3] = Default::default();
    let mut updated = |cluster: &Cluster| {
        let before: Vec<usize> = all.iter().map(|agent| agent.deltas).collect();
        for (agent, name) in all.iter_mut().zip(names) {
            agent.update(&mut feed, &cluster.store, &id(name));
        }
        let after = all.iter().map(|agent| agent.deltas);
        let new = after.zip(before).zip(names);
        new.filter_map(|((after, before), name)| (after > before).then_some(name))
            .collect::<Vec<_>>()
    };
    assert_eq!(updated(&cluster), names);
    assert_eq!(updated(&cluster), [""; 0]);
    let service = |name| cluster.store.service_by_name(name).unwrap().id.clone();
    let (db, web) = (service("db"), service("web"));
    // The network of `db` is carried by n1 and n2, and every node knows `web`.
    for (service, expected) in [(db, &names[..2]), (web, &names[..])] {
        let task = cluster.running(&service)[0].id.clone();
        cluster.report(&task, TaskState::Failed, "");
        assert_eq!(updated(&cluster), expected);
    }
    cluster.run();
    assert_eq!(updated(&cluster), names);
    cluster.create(service_spec("alone", 0)).unwrap();
    assert_eq!(updated(&cluster), [""; 0]);
}

/// One step in the life of a cluster.
fn live(cluster: &mut Cluster, rng: &mut SeededRandom, networks: &mut Vec<NetworkId>, step: u64) {
    let name = alloc::format!("s{step}");
    let nodes = ["n1", "n2", "n3", "n4"];
    let node = nodes[usize::try_from(rng.below(4)).unwrap()];
    let services: Vec<_> = cluster.store.services().map(|it| it.id.clone()).collect();
    let service = usize::try_from(rng.below(1 + services.len() as u64)).unwrap();
    let service = services.get(service);
    match (rng.below(10), service) {
        (0, _) if networks.len() < 4 => networks.push(cluster.create_network(&name)),
        (0..=2, _) => {
            let mut spec = service_spec(&name, rng.below(4));
            let chosen = networks.iter().filter(|_| rng.below(2) == 0);
            spec.task.networks = chosen.map(attach).collect();
            let mut port = port(u16::try_from(8000 + step).unwrap(), 80);
            match rng.below(3) {
                0 => spec.endpoint = Some(publish(&[port])),
                1 => {
                    port.publish_mode = PublishMode::Host;
                    spec.endpoint = Some(publish(&[port]));
                }
                _ => {}
            }
            cluster.create(spec).unwrap();
        }
        (3, Some(service)) => {
            let remove = control::remove_service(&cluster.store, service, cluster.now);
            cluster.commit(remove.unwrap());
        }
        (4, Some(service)) => {
            let (published, network) = (rng.below(2) == 0, networks.first().map(attach));
            cluster.update(service, |spec| {
                spec.task.networks = network.into_iter().collect();
                if !published {
                    spec.endpoint = None;
                }
            });
        }
        (5, Some(service)) => {
            if let Some(task) = cluster.running(service).first() {
                let task = task.id.clone();
                cluster.report(&task, TaskState::Failed, "");
            }
        }
        (6, _) if node != "n1" => {
            cluster.silent.push(id(node));
            cluster.pass(core::time::Duration::from_secs(3));
        }
        (7, _) => cluster.register(node),
        (8, _) => cluster.run(),
        _ => cluster.settle(),
    }
}

/// Whatever happens, and however far a session is behind, its deltas lead to what a new session
/// would get.
#[test]
fn deltas_lead_to_the_same_set_as_a_snapshot() {
    for seed in 0..20 {
        let mut rng = SeededRandom::new(seed);
        let names = ["n1", "n2", "n3", "n4"];
        let mut cluster = Cluster::new(&names);
        let mut feed = Feed::new(Assignment::clone);
        let mut all: [AgentSession; 4] = Default::default();
        let mut networks = Vec::new();
        for step in 0..80 {
            live(&mut cluster, &mut rng, &mut networks, step);
            for (agent, name) in all.iter_mut().zip(names) {
                if rng.below(3) > 0 {
                    agent.update(&mut feed, &cluster.store, &id(name));
                }
            }
        }
    }
}

/// A node that runs nothing of the service never learns the content, and forgets it with the last
/// task.
#[test]
fn only_nodes_with_a_live_task_get_its_secrets_and_configs() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let mut spec = service_spec("web", 1);
    let key = cluster.create_file(FileKind::Secret, "key");
    let conf = cluster.create_file(FileKind::Config, "nginx.conf");
    cluster.create_file(FileKind::Secret, "unused");
    spec.task.container.secrets = [key].into();
    spec.task.container.configs = [conf].into();
    spec.task.placement.constraints = ["node.hostname==n2".into()].into();
    let service = cluster.create(spec).unwrap();
    cluster.run();
    let files = |cluster: &Cluster, node: &str| {
        let set = assignments_for(&cluster.store, &id(node));
        let lines = lines(&set).into_iter();
        lines
            .filter(|line| line.starts_with("file"))
            .collect::<Vec<_>>()
    };
    assert_eq!(files(&cluster, "n1"), [""; 0]);
    assert_eq!(
        files(&cluster, "n2"),
        ["file of 10 bytes", "file of 3 bytes"]
    );
    let remove = control::remove_service(&cluster.store, &service, cluster.now).unwrap();
    cluster.commit(remove);
    cluster.settle();
    assert_eq!(files(&cluster, "n2").len(), 2, "the task has not ended yet");
    cluster.run();
    assert_eq!(files(&cluster, "n2"), [""; 0]);
}
