//! Egress rules by DNS name: what a grant admits, and which packets pay for its lookup.
#![cfg(test)]

use swarm_abi::Addr;
use swarm_abi::maps::{
    FIRST_RULE, GrantKey, GrantValue, GrantedServer, PEER_AUDIT, RULE_HAS_GRANTS, RuleKey,
    RuleValue, Traffic, names,
};
use swarm_ebpf::maps::POLICY_GRANTS;
use swarm_fake_kernel::btf_maps::lpm_trie::Key;
use swarm_fake_kernel::kernel;
use swarm_tests_packets::cluster::{Cluster, Fate, Party};
use swarm_tests_packets::dual_stack::DualStack;
use swarm_tests_packets::maps::Maps as _;
use swarm_tests_packets::packet::{Body, Ip, SYN, ip};
use swarm_tests_packets::policy::Policies;
use swarm_tests_packets::received::Tuple;
use swarm_tests_packets::world::{CLIENT, FAR, NODE_B, ONE, TWO_INGRESS};

const SERVER: [u8; 4] = CLIENT;
const OTHER_SERVER: [u8; 4] = [192, 0, 2, 4];

fn cluster(policies: &Policies) -> Cluster {
    let mut cluster = Cluster::new(|config| config);
    let world = DualStack {
        policies: policies.clone(),
        ..DualStack::default()
    };
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        world.fill(index, node).unwrap();
    }
    cluster
}

fn server(policy: u32, addr: [u8; 4], proto: u8) -> GrantedServer {
    GrantedServer {
        policy,
        addr: Addr::v4(addr),
        pad: 0,
        proto,
        port_be: 443_u16.to_be(),
    }
}

/// Gives a policy rules by name, and grants port 443 of [`SERVER`] and of a node.
fn grant(cluster: &mut Cluster, policy: u32) {
    let node = &mut cluster.nodes[0];
    let otherwise = RuleKey {
        prefix_len: Traffic::PEER_BITS,
        traffic: Traffic {
            policy,
            peer: PEER_AUDIT,
            ..Traffic::default()
        },
    };
    let rule = RULE_HAS_GRANTS;
    node.put(names::POLICY_RULES, otherwise, RuleValue { rule })
        .unwrap();
    for (addr, proto) in [(SERVER, 6), (SERVER, 17), (NODE_B, 6)] {
        let key = GrantKey {
            prefix_len: GrantedServer::BITS,
            server: server(policy, addr, proto),
        };
        let value = GrantValue {
            rule: FIRST_RULE,
            used_s: 0,
        };
        node.put(names::POLICY_GRANTS, key, value).unwrap();
    }
}

fn syn(from: [u8; 4], to: [u8; 4], port: u16) -> Ip {
    ip(from, to, Body::Tcp(40_000, port, SYN))
}

fn passes(cluster: &mut Cluster, task: usize, packet: Ip) -> bool {
    cluster.send(Party::Task(task), &packet.bytes()) != Fate::Dropped
}

#[test]
fn a_grant_admits_one_service_to_one_port_of_a_server_that_is_no_node() {
    let policies = Policies::closed();
    let (mut cluster, [_, policy]) = (cluster(&policies), policies.numbers(0));
    grant(&mut cluster, policy);
    cluster.nodes[0].set_time_ns(9_000_000_000);
    for (task, packet, expected) in [
        (0, syn(ONE, SERVER, 443), true),
        (0, syn(ONE, SERVER, 444), false),
        (0, syn(ONE, OTHER_SERVER, 443), false),
        (0, syn(ONE, NODE_B, 443), false),
        (1, syn(TWO_INGRESS, SERVER, 443), false),
    ] {
        assert_eq!(passes(&mut cluster, task, packet), expected, "{packet:?}");
    }
    let used_s = [6, 17].map(|proto| {
        let key = Key::new(GrantedServer::BITS, server(policy, SERVER, proto));
        cluster.nodes[0].enter(|| POLICY_GRANTS.get(&key).unwrap().used_s)
    });
    assert_eq!(used_s, [9, 0]);

    let request = ip(ONE, SERVER, Body::Udp(40_000, 443));
    let Fate::Arrived(_, frame) = cluster.send(Party::Task(0), &request.bytes()) else {
        panic!("the datagram is dropped");
    };
    let seen = Tuple::seen(&frame).unwrap();
    let reply = ip(seen.dst, seen.src, Body::Udp(seen.dport, seen.sport));
    let fate = cluster.send(Party::Outside(SERVER), &reply.bytes());
    assert!(matches!(fate, Fate::Arrived(Party::Task(0), _)), "{fate:?}");
}

/// The operations on hash maps and tries for the first packet of a task on the first node.
fn lookups(mut cluster: Cluster, task: usize, packet: Ip) -> u64 {
    let before = cluster.nodes[0].enter(kernel::hash_operations);
    passes(&mut cluster, task, packet);
    cluster.nodes[0].enter(kernel::hash_operations) - before
}

#[test]
fn only_a_packet_that_no_other_rule_of_its_own_service_admits_costs_a_lookup() {
    let policies = Policies::egress_only_to(0, 53);
    let datagram = ip(ONE, SERVER, Body::Udp(40_000, 53));
    for (policies, task, packet, more) in [
        (&policies, 1, syn(TWO_INGRESS, SERVER, 443), 0),
        (&Policies::closed(), 1, syn(TWO_INGRESS, SERVER, 443), 0),
        (&policies, 0, syn(ONE, FAR, 443), 0),
        (&policies, 0, datagram, 0),
        (&policies, 0, syn(ONE, OTHER_SERVER, 443), 1),
    ] {
        let mut named = cluster(policies);
        grant(&mut named, policies.numbers(0)[1]);
        let without = lookups(cluster(policies), task, packet);
        assert_eq!(lookups(named, task, packet), without + more, "{packet:?}");
    }
}
