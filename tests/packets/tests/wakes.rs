//! Services that sleep: which packets wake them, and that those of others cost nothing more.
#![cfg(test)]

use swarm_abi::Addr;
use swarm_abi::maps::{
    PARTY_OUTSIDE, PublishedKey, PublishedValue, ServiceKey, ServiceValue, WAKES, Wake, names,
};
use swarm_ebpf::maps::WAKE_RING;
use swarm_fake_kernel::kernel;
use swarm_tests_packets::cluster::{Cluster, Fate, Party};
use swarm_tests_packets::dual_stack::DualStack;
use swarm_tests_packets::maps::Maps as _;
use swarm_tests_packets::packet::{ACK, Body, Ip, SYN, ip};
use swarm_tests_packets::policy::Policies;
use swarm_tests_packets::world::{
    BACKEND_PARTY, CLIENT, NODE_A, ONE, ONE_PARTY, PUBLISHED, TARGET, VIP, VIP_EMPTY, VIP_SELF, VNI,
};

const OUTSIDE: Party = Party::Outside(CLIENT);

fn awake(policies: &Policies) -> Cluster {
    let mut cluster = Cluster::new(|config| config);
    let world = DualStack {
        policies: policies.clone(),
        ..DualStack::default()
    };
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        world.fill(index, node).unwrap();
    }
    cluster.set_time_ns(5_000_000_000);
    cluster
}

/// Lets the service with [`VIP`] and [`PUBLISHED`] sleep on the first node.
fn close(cluster: &mut Cluster, policies: &Policies, allow_list: u32) {
    let (node, [policy, _]) = (&mut cluster.nodes[0], policies.numbers(1));
    let key = ServiceKey {
        vni: VNI,
        addr: Addr::v4(VIP),
        ..ServiceKey::default()
    };
    let vip = ServiceValue {
        service: 7,
        backend_count: 0,
        flags: WAKES,
        party: BACKEND_PARTY,
        policy,
    };
    node.put(names::SERVICES, key, vip).unwrap();
    let port = PublishedValue {
        service: 9,
        target_port_be: TARGET.to_be(),
        flags: WAKES,
        party: BACKEND_PARTY,
        policy,
        allow_list,
        ..PublishedValue::default()
    };
    for proto in [6, 17] {
        let (port_be, pad) = (PUBLISHED.to_be(), 0);
        let key = PublishedKey {
            port_be,
            proto,
            pad,
        };
        node.put(names::PUBLISHED, key, port).unwrap();
    }
    for service in [7, 9] {
        cluster.set_backends(service, &[]);
    }
}

fn asleep(policies: &Policies, allow_list: u32) -> Cluster {
    let mut cluster = awake(policies);
    close(&mut cluster, policies, allow_list);
    cluster
}

fn wakes(cluster: &mut Cluster) -> Vec<Wake> {
    cluster.nodes[0].enter(|| WAKE_RING.records())
}

/// A packet by VIP, through the mesh, and from a task to its own node's port.
fn ways(body: impl Fn(u16) -> Body) -> [(Party, Ip); 3] {
    [
        (Party::Task(0), ip(ONE, VIP, body(TARGET))),
        (OUTSIDE, ip(CLIENT, NODE_A, body(PUBLISHED))),
        (Party::Task(0), ip(ONE, NODE_A, body(PUBLISHED))),
    ]
}

const fn syn(port: u16) -> Body {
    Body::Tcp(40_000, port, SYN)
}

#[test]
fn first_packets_are_dropped_and_reported_once_a_second() {
    let datagrams = ways(|port| Body::Udp(40_000, port));
    for (from, packet) in ways(syn).into_iter().chain(datagrams) {
        let mut cluster = asleep(&Policies::default(), 0);
        for now_ms in (0..2000).step_by(20) {
            cluster.set_time_ns((5000 + now_ms) * 1_000_000);
            assert_eq!(cluster.send(from, &packet.bytes()), Fate::Dropped);
        }
        let (client, addr) = if from == OUTSIDE {
            (PARTY_OUTSIDE, CLIENT)
        } else {
            (ONE_PARTY, ONE)
        };
        let (service, addr) = (BACKEND_PARTY, Addr::v4(addr));
        assert_eq!(
            wakes(&mut cluster),
            [Wake {
                service,
                client,
                addr
            }; 2]
        );
    }
}

#[test]
fn a_syn_from_a_port_that_was_used_before_reaches_no_task_that_stops() {
    for sport in 40_000..40_008 {
        for (from, packet) in ways(|port| Body::Tcp(sport, port, SYN)) {
            let packet = Ip {
                payload: 0,
                ..packet
            };
            let mut cluster = awake(&Policies::default());
            assert_ne!(cluster.send(from, &packet.bytes()), Fate::Dropped);
            cluster.set_time_ns(16_000_000_000);
            close(&mut cluster, &Policies::default(), 0);
            assert_eq!(cluster.send(from, &packet.bytes()), Fate::Dropped);
            assert_eq!(wakes(&mut cluster).len(), 1, "{packet:?}");
        }
    }
}

#[test]
fn a_forbidden_client_and_a_stray_segment_wake_nothing() {
    let closed = ways(syn).map(|way| (Policies::closed_for(1), 0, way));
    let listed = ways(syn).map(|way| (Policies::default(), 77, way));
    let stray = ways(|port| Body::Tcp(40_000, port, ACK)).map(|way| (Policies::default(), 0, way));
    let rows = closed
        .into_iter()
        .chain(listed.into_iter().skip(1))
        .chain(stray);
    for (policies, allow_list, (from, packet)) in rows {
        let mut cluster = asleep(&policies, allow_list);
        cluster.send(from, &packet.bytes());
        assert_eq!(wakes(&mut cluster), [], "{packet:?}");
    }
    let mut cluster = asleep(&Policies::public(1), 0);
    cluster.send(
        OUTSIDE,
        &ip(CLIENT, NODE_A, Body::Udp(40_000, PUBLISHED)).bytes(),
    );
    assert_eq!(wakes(&mut cluster).len(), 1);
}

#[test]
fn the_packets_of_other_services_cost_no_further_lookup() {
    for to in [VIP_SELF, VIP_EMPTY, CLIENT] {
        let policies = Policies::closed_for(1);
        let [before, after] = [awake(&policies), asleep(&policies, 0)].map(|mut cluster| {
            let before = cluster.nodes[0].enter(kernel::hash_operations);
            cluster.send(Party::Task(0), &ip(ONE, to, syn(TARGET)).bytes());
            assert_eq!(wakes(&mut cluster), []);
            cluster.nodes[0].enter(kernel::hash_operations) - before
        });
        assert_eq!(before, after, "{to:?}");
    }
}
