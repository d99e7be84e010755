//! Of two conflicting requests that have passed their checks, the store refuses the second.

use alloc::{collections::BTreeSet, string::String};

use swarm_model::{
    id::NetworkId,
    store::{Object, Transaction},
    types::{
        FileKind, IpamConfig, ManagerStatus, NetworkSpec, Reachability, Role, ServiceSpec, Subnet,
    },
};

use crate::{
    control,
    fixtures::{attach, id, port, publish, service_spec},
    testing::Cluster,
};

fn create(cluster: &mut Cluster, spec: ServiceSpec) -> Transaction {
    let made = control::create_service(&cluster.store, spec, cluster.now, &mut cluster.rng);
    made.unwrap().1
}

fn on(name: &str, network: &NetworkId) -> ServiceSpec {
    let mut spec = service_spec(name, 1);
    spec.task.networks.push(attach(network));
    spec
}

fn second(cluster: &mut Cluster, first: Transaction, second: Transaction) -> String {
    cluster.commit(first);
    let before = cluster.store.clone();
    let refused = cluster.store.apply(cluster.commits + 1, second);
    assert_eq!(cluster.store.tables(), before.tables());
    swarm_model::error::ControlError::from(refused.unwrap_err()).message
}

/// Creates a service and removes the network it needs, both checked against the same state.
/// Returns why the second was refused.
fn at_odds(service_first: bool, meshed: bool) -> String {
    let mut cluster = Cluster::new(&["n1"]);
    let (network, spec) = if meshed {
        // The leader has not given the service its port yet.
        let mut spec = service_spec("web", 1);
        spec.endpoint = Some(publish(&[port(0, 80)]));
        (cluster.store.ingress_network().unwrap().id.clone(), spec)
    } else {
        let network = cluster.create_network("n");
        let spec = on("web", &network);
        (network, spec)
    };
    let service = create(&mut cluster, spec);
    let removal = control::remove_network(&cluster.store, &network, cluster.now).unwrap();
    if service_first {
        second(&mut cluster, service, removal)
    } else {
        second(&mut cluster, removal, service)
    }
}

#[test]
fn a_service_and_the_removal_of_its_network_cannot_both_be_committed() {
    for (service_first, meshed, expected) in [
        (true, false, "is in use by service"),
        (false, false, "not found"),
        (
            true,
            true,
            "ingress network cannot be removed because service",
        ),
        (false, true, "no ingress network is present"),
    ] {
        let text = at_odds(service_first, meshed);
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_service_and_the_removal_of_its_secret_cannot_both_be_committed() {
    for (service_first, expected) in [
        (true, "secret 'key' is in use by the following service: web"),
        (false, "secret not found: key"),
    ] {
        let mut cluster = Cluster::new(&["n1"]);
        let mut spec = service_spec("web", 1);
        let key = cluster.create_file(FileKind::Secret, "key");
        let (store, now) = (&cluster.store, cluster.now);
        let removal = control::remove_file(store, FileKind::Secret, &key.file, now).unwrap();
        spec.task.container.secrets.push(key);
        let service = create(&mut cluster, spec);
        let text = if service_first {
            second(&mut cluster, service, removal)
        } else {
            second(&mut cluster, removal, service)
        };
        assert_eq!(text, expected);
    }
}

#[test]
fn a_second_network_with_the_ingress_networks_subnet_or_purpose_is_refused() {
    let mut cluster = Cluster::new(&["n1"]);
    let ingress = cluster.store.ingress_network().unwrap().id.clone();
    let gone = control::remove_network(&cluster.store, &ingress, cluster.now).unwrap();
    cluster.commit(gone);
    let subnet = IpamConfig {
        subnet: Subnet {
            address: [10, 9, 0, 0].into(),
            prefix_len: 24,
        },
        ..IpamConfig::default()
    };
    for (ingress, ipam, expected) in [
        (
            [true, false],
            [subnet].as_slice(),
            "subnet 10.9.0.0/24 overlaps",
        ),
        ([true, true], &[], "is already present"),
    ] {
        let [a, b] = [("a", ingress[0]), ("b", ingress[1])].map(|(name, ingress)| {
            let mut spec = NetworkSpec {
                driver: "overlay".into(),
                ingress,
                ipam: ipam.to_vec(),
                ..NetworkSpec::default()
            };
            spec.annotations.name = String::from(name);
            let (store, now) = (&cluster.store, cluster.now);
            let made = control::create_network(store, spec, now, &mut cluster.rng);
            made.unwrap().1
        });
        let text = second(&mut cluster, a, b);
        assert!(text.contains(expected), "{text}");
        let first = cluster.store.ingress_network().unwrap().id.clone();
        let gone = control::remove_network(&cluster.store, &first, cluster.now).unwrap();
        cluster.commit(gone);
    }
}

#[test]
fn two_concurrent_demotions_cannot_remove_the_last_manager() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    for (raft_id, name) in [(1, "n1"), (2, "n2")] {
        let mut node = cluster.store.node(&id(name)).unwrap().clone();
        let version = node.meta.version;
        node.spec.role = Role::Manager;
        node.manager = Some(ManagerStatus {
            raft_id,
            addr: ([10, 0, 0, 1], 2377).into(),
            leader: false,
            reachability: Reachability::Reachable,
        });
        cluster.commit(Transaction::new(cluster.now).put(Object::Node(node), version));
    }
    let [one, other] = ["n1", "n2"].map(|name| {
        let node = cluster.store.node(&id(name)).unwrap().clone();
        let version = node.meta.version;
        let mut spec = node.spec;
        spec.role = Role::Worker;
        let (store, now) = (&cluster.store, cluster.now);
        control::update_node(store, &node.id, version, spec, &BTreeSet::new(), now).unwrap()
    });
    let text = "attempting to demote the last manager of the swarm";
    assert_eq!(second(&mut cluster, one, other), text);
}

#[test]
fn two_services_created_at_once_cannot_publish_the_same_port() {
    let mut cluster = Cluster::new(&["n1"]);
    let mut specs = ["a", "b"].map(|name| service_spec(name, 1));
    for spec in &mut specs {
        spec.endpoint = Some(publish(&[port(8080, 80)]));
    }
    let [a, b] = specs.map(|spec| create(&mut cluster, spec));
    let text = second(&mut cluster, a, b);
    assert!(text.contains("port '8080' is already in use"), "{text}");
}
