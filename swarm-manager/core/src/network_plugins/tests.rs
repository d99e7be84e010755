use alloc::{
    collections::BTreeSet,
    format,
    string::{String, ToString as _},
    vec,
    vec::Vec,
};

use swarm_model::{
    agent_call::{PluginFailure, PluginFault},
    assignments::{Assignment, AssignmentKey, WantedNetwork},
    id::ServiceId,
    types::{IpamConfig, Ipv6Config, NetworkSpec, TaskState},
};

use super::*;
use crate::{
    control,
    dispatch::assignments_for,
    fixtures::{attach, id, network_spec, service_spec},
    leader::Report,
    testing::Cluster,
};

fn address(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 9, 0, last)
}

/// A swarm with one network, and a plugin that is both its driver and its IPAM plugin.
struct World {
    cluster: Cluster,
    network: NetworkId,
    session: Session,
    /// The last bytes of the addresses that the plugin has granted.
    granted: BTreeSet<u8>,
    /// Replaces the plugin's next outcome.
    fault: Option<Result<Reply, PluginFailure>>,
}

impl World {
    fn new(edit: impl FnOnce(&mut NetworkSpec)) -> Self {
        let mut cluster = Cluster::new(&["n1", "n2"]);
        let mut spec = network_spec("lan");
        spec.ipam_driver = "pools".into();
        edit(&mut spec);
        let created = control::create_network(&cluster.store, spec, cluster.now, &mut cluster.rng);
        let (network, transaction) = created.unwrap();
        cluster.commit(transaction);
        Self {
            session: Session::new(&cluster.store, &network),
            cluster,
            network,
            granted: BTreeSet::new(),
            fault: None,
        }
    }

    fn with_global_driver() -> Self {
        let mut world =
            Self::new(|spec| (spec.driver, spec.has_global_driver) = ("weave".into(), true));
        world.cluster.edit_node("n2", |node| {
            node.description.as_mut().unwrap().plugins.network = vec!["weave".into()];
        });
        world
    }

    fn reply(&mut self, call: &Call) -> Result<Reply, PluginFailure> {
        let mut reply = Reply::default();
        let is_accepted = match call {
            Call::RequestPool(_) => {
                (reply.pool_id, reply.pool) = ("id".into(), "10.9.0.0/24".into());
                true
            }
            Call::RequestAddress(_, wanted) => {
                let free = (1..255).find(|it| !self.granted.contains(it));
                let last = wanted.map(|it| it.octets()[3]).or(free).unwrap();
                reply.address = format!("{}/24", address(last));
                self.granted.insert(last)
            }
            Call::ReleaseAddress(address) => self.granted.remove(&address.octets()[3]),
            Call::AllocateNetwork => {
                reply.options = Some([("vni".into(), "7".into())].into());
                true
            }
            Call::AddressSpaces | Call::ReleasePool | Call::FreeNetwork => true,
        };
        is_accepted
            .then_some(reply)
            .ok_or_else(|| failure(PluginFault::Refused))
    }

    fn record(&mut self, fact: &Fact) {
        let transaction = fact.record(&self.cluster.store, &self.network, self.cluster.now);
        self.cluster.commit(transaction);
    }

    fn call(&mut self, call: &Call) -> Verdict {
        let outcome = self.fault.take().unwrap_or_else(|| self.reply(call));
        let store = &self.cluster.store;
        let network = find(store, &self.network).unwrap();
        self.session.conclude(store, network, call, &outcome)
    }

    /// Runs until all rests or a call fails. Returns the methods of the calls, with addresses.
    fn run(&mut self) -> String {
        let mut calls = Vec::new();
        for _ in 0..100 {
            self.cluster.run();
            let fact = match self.session.next(&self.cluster.store, &[]) {
                Next::Wait => return calls.join(" "),
                Next::Record(fact) => fact,
                Next::Call(call) => {
                    let name = call.method().name().split_once('.').unwrap().1;
                    let shown = if let Call::RequestAddress(_, Some(it))
                    | Call::ReleaseAddress(it) = &call
                    {
                        format!("{name}:{}", it.octets()[3])
                    } else {
                        name.to_string()
                    };
                    calls.push(shown);
                    self.call(&call).fact
                }
            };
            self.record(&fact);
            if matches!(fact, Fact::Failed(_)) {
                self.cluster.run();
                return calls.join(" ");
            }
        }
        panic!("the calls never end: {calls:?}");
    }

    fn create(&mut self, name: &str, replicas: u64) -> ServiceId {
        let mut spec = service_spec(name, replicas);
        spec.task.networks = vec![attach(&self.network)];
        self.cluster.create(spec).unwrap()
    }

    fn remove(&mut self, service: &ServiceId) {
        let removed = control::remove_service(&self.cluster.store, service, self.cluster.now);
        self.cluster.commit(removed.unwrap());
    }

    fn remove_network(&mut self) {
        let removed = control::remove_network(&self.cluster.store, &self.network, self.cluster.now);
        self.cluster.commit(removed.unwrap());
    }

    fn elect(&mut self) {
        self.cluster.change_leader();
        self.session = Session::new(&self.cluster.store, &self.network);
    }

    fn held(&self) -> Vec<u8> {
        let holders = self.cluster.store.address_holders(&self.network);
        holders.map(|(it, _)| it.octets()[3]).collect()
    }

    fn errors(&self, service: &ServiceId) -> Vec<&str> {
        let tasks = self.cluster.store.tasks_of_service(service);
        tasks.map(|it| it.status.err.as_str()).collect()
    }
}

fn failure(fault: PluginFault) -> PluginFailure {
    let message = "plugin pools: no".into();
    PluginFailure { fault, message }
}

const CREATION: &str = "GetDefaultAddressSpaces RequestPool RequestAddress";

#[test]
fn plugins_allocate_a_network_and_its_addresses_and_get_all_back() {
    let mut world = World::with_global_driver();
    let web = world.create("web", 2);
    let waiting = "network lan: waiting for the IPAM plugin pools";
    assert_eq!(world.errors(&web), [waiting; 2]);
    let calls = format!("{CREATION} AllocateNetwork RequestAddress RequestAddress");
    assert_eq!((world.run(), world.held()), (calls, vec![2, 3]));
    let running = world.cluster.running(&web);
    let nodes: Vec<_> = running.iter().map(|it| it.node.clone()).collect();
    assert_eq!(
        nodes,
        [id::<NodeId>("n2"), id("n2")],
        "only it has the plugin"
    );
    let assigned = assignments_for(&world.cluster.store, &id("n2"));
    let key = AssignmentKey::Network(world.network.clone());
    let Some(Assignment::Network(network)) = assigned.get(&key) else {
        panic!("{assigned:?}");
    };
    assert_eq!(network.driver_options()["vni"], "7");

    world.remove(&web);
    world.remove_network();
    let next = world.session.next(&world.cluster.store, &[]);
    assert_eq!(next, Next::Wait, "the tasks still run");
    world.elect();
    let calls = "FreeNetwork ReleaseAddress:3 ReleaseAddress:2 ReleaseAddress:1 ReleasePool";
    assert_eq!(world.run(), calls);
    assert_eq!(networks(&world.cluster.store).count(), 0);
}

#[test]
fn a_global_driver_without_an_ipam_plugin_gets_our_subnet_before_any_task_is_placed() {
    let mut world = World::new(|spec| {
        (spec.driver, spec.has_global_driver) = ("weave".into(), true);
        spec.ipam_driver.clear();
    });
    let web = world.create("web", 1);
    let waiting = "network lan: waiting for the plugin weave";
    assert_eq!(world.errors(&web), [waiting]);
    assert_eq!(world.run(), "AllocateNetwork");
    let waiting = "no suitable node (missing plugin on 2 nodes)";
    assert_eq!((world.errors(&web), world.held()), (vec![waiting], vec![2]));
}

#[test]
fn an_overlay_takes_virtual_ips_and_reserved_addresses_from_its_plugin() {
    let mut world = World::new(|spec| {
        spec.ipam = vec![IpamConfig {
            subnet: "10.9.0.0/24".parse().unwrap(),
            reserved: [("router".into(), address(1))].into(),
            ..IpamConfig::default()
        }];
    });
    let idle = world.create("idle", 0);
    let calls = format!("{CREATION}:1 RequestAddress RequestAddress");
    assert_eq!((world.run(), world.held()), (calls, vec![3]));
    world.remove(&idle);
    assert_eq!(world.run(), "ReleaseAddress:3");
    assert_eq!(world.granted, BTreeSet::from([1, 2]));
}

#[test]
fn a_gateway_that_another_user_of_the_pool_has_is_neither_released_nor_given_to_a_task() {
    for is_taken_back in [false, true] {
        let mut world = World::new(|spec| {
            spec.ipam = vec![IpamConfig {
                subnet: "10.9.0.0/24".parse().unwrap(),
                gateway: Some(address(1)),
                ..IpamConfig::default()
            }];
        });
        world.granted.insert(1);
        assert_eq!(world.run(), format!("{CREATION}:1"));
        world.granted.retain(|_| !is_taken_back);
        let idle = world.create("idle", 0);
        world.run();
        assert_eq!(world.held(), [2]);
        world.remove(&idle);
        world.remove_network();
        world.run();
        assert_eq!(world.granted.len(), usize::from(!is_taken_back));
    }
}

#[test]
fn a_new_leader_requests_everything_again_and_repeats_no_address() {
    for is_shared in [true, false] {
        let mut world = World::with_global_driver();
        let web = world.create("web", 1);
        world.run();
        world.elect();
        world.granted.retain(|_| is_shared);
        let task = world.cluster.running(&web)[0].id.clone();
        world.create("other", 1);
        let replay = format!("{CREATION}:1 RequestAddress:2 AllocateNetwork");
        assert_eq!(world.run(), format!("{replay} RequestAddress"));
        assert_eq!(world.held(), [2, 3]);
        world.cluster.report(&task, TaskState::Failed, "exit");
        assert_eq!(world.run(), "ReleaseAddress:2 RequestAddress");
    }
}

#[test]
fn a_failure_or_an_invalid_address_keeps_only_its_task_waiting() {
    let given = |text: &str| Reply {
        address: text.into(),
        ..Reply::default()
    };
    for (fault, error, is_released) in [
        (
            Err(failure(PluginFault::Unknown)),
            "plugin pools: no",
            false,
        ),
        (Ok(given("")), "\"\" is no IPv4 address", false),
        (
            Ok(given("10.9.0.1/24")),
            "10.9.0.1 is already in use",
            false,
        ),
        (
            Ok(given("10.9.0.255/24")),
            "no host address of 10.9.0.0/24",
            true,
        ),
        (
            Ok(given("10.8.0.2/24")),
            "no host address of 10.9.0.0/24",
            true,
        ),
    ] {
        let mut world = World::with_global_driver();
        world.run();
        let web = world.create("web", 1);
        world.fault = Some(fault);
        let verdict = world.call(&Call::RequestAddress(Purpose::Spare, None));
        world.record(&verdict.fact);
        let release = (verdict.allocated).and_then(|it| release_of(&it, &world.cluster.store));
        assert_eq!(release.is_some(), is_released, "{error}");
        let other = world.cluster.create(service_spec("other", 1)).unwrap();
        world.cluster.run();
        assert_eq!(world.cluster.running(&other).len(), 1);
        let shown = world.errors(&web).concat();
        assert!(
            shown.starts_with("network lan: plugin pools: ") && shown.ends_with(error),
            "{shown}"
        );
        assert_eq!(world.run(), "RequestAddress");
        assert_eq!(world.cluster.running(&web).len(), 1);
    }
}

#[test]
fn an_invalid_pool_is_returned_to_the_plugin() {
    for (pool, error) in [
        (
            "0.0.0.0/0",
            "is no IPv4 subnet with a prefix of 8 to 29 bits",
        ),
        ("10.255.1.0/24", "overlaps with network ingress"),
    ] {
        let mut world = World::new(|_| {});
        world.fault = Some(Ok(Reply {
            pool_id: "id".into(),
            pool: pool.into(),
            ..Reply::default()
        }));
        let Verdict { fact, allocated } = world.call(&Call::RequestPool(String::new()));
        assert!(
            matches!(&fact, Fact::Failed(it) if it.ends_with(error)),
            "{fact:?}"
        );
        let release = release_of(&allocated.unwrap(), &world.cluster.store).unwrap();
        assert_eq!(release.method.name(), "IpamDriver.ReleasePool");
    }
}

#[test]
fn an_address_is_either_stored_once_or_released() {
    let mut world = World::with_global_driver();
    world.run();
    let web = world.create("web", 2);
    let verdict = world.call(&Call::RequestAddress(Purpose::Spare, None));
    let leftover = verdict.allocated.unwrap();
    assert!(release_of(&leftover, &world.cluster.store).is_some());
    for _ in 0..2 {
        world.record(&verdict.fact);
        world.cluster.run();
    }
    assert_eq!(release_of(&leftover, &world.cluster.store), None);
    assert_eq!(world.cluster.running(&web).len(), 1);

    let verdict = world.call(&Call::RequestAddress(Purpose::Spare, None));
    world.remove(&web);
    world.record(&verdict.fact);
    world.fault = Some(Err(failure(PluginFault::NotSent)));
    assert_eq!(world.run(), "ReleaseAddress:2");
    assert_eq!(world.run(), "ReleaseAddress:2 ReleaseAddress:3");
}

#[test]
fn a_standalone_container_gets_only_an_address_that_the_plugin_has_granted() {
    let mut world = World::new(|spec| spec.attachable = true);
    world.run();
    let request = AttachRequest {
        container: "a".repeat(64),
        networks: vec![WantedNetwork {
            network: "lan".into(),
            address: Some(address(9)),
            ..WantedNetwork::default()
        }],
        ..AttachRequest::default()
    };
    let (node, report) = (id("n2"), Report::Attach(request.clone()));
    assert!(world.cluster.decide(&node, &report).outcomes[0].is_err());
    let wanted = wanted_by(&world.cluster.store, &node, &request).remove(0);
    let verdict = world.call(&Call::RequestAddress(Purpose::Other, wanted.address));
    world.record(&verdict.fact);
    let next = world.session.next(&world.cluster.store, &[address(9)]);
    assert_eq!(next, Next::Wait);
    world.cluster.send_report(&node, &report);
    assert_eq!(wanted_by(&world.cluster.store, &node, &request), []);
    assert_eq!((world.run(), world.held()), (String::new(), vec![9]));
    let detach = Report::Attach(AttachRequest::detach(&request.container));
    world.cluster.send_report(&node, &detach);
    assert_eq!(world.run(), "ReleaseAddress:9");
}

#[test]
fn what_plugins_cannot_have_is_refused_by_name() {
    type Edit = fn(&mut NetworkSpec);
    let rows: [(Edit, &str); 6] = [
        (|it| it.ingress = true, "must be an overlay network"),
        (
            |it| it.options = [("encrypted".into(), String::new())].into(),
            "weave cannot be encrypted",
        ),
        (
            |it| it.annotations.labels = [("swarm.policy.isolate".into(), "true".into())].into(),
            "on other networks than overlays",
        ),
        (
            |it| it.config_from = "config".into(),
            "together with ConfigFrom",
        ),
        (|it| it.ipv6 = Some(Ipv6Config::default()), "with IPv6"),
        (
            |it| it.ipam_driver = "null".into(),
            "null is not supported in the swarm",
        ),
    ];
    let mut cluster = Cluster::new(&["n1"]);
    for (edit, text) in rows {
        let mut spec = network_spec("lan");
        (spec.driver, spec.ipam_driver) = ("weave".into(), "pools".into());
        edit(&mut spec);
        let created = control::create_network(&cluster.store, spec, cluster.now, &mut cluster.rng);
        let refusal = created.unwrap_err().message;
        assert!(refusal.contains(text), "{refusal}");
    }
}
