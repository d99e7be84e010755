//! A task with a policy, in both families. Each connection between two addresses is judged by
//! itself.

use swarm_abi::maps::{
    ENDPOINT_PROTECTED, EndpointKey, EndpointValue, FIRST_PEER, InterfaceKey, InterfaceValue,
    RuleKey, RuleValue, Traffic, names,
};
use swarm_abi::verdict::{DropReason, Program, Verdict};
use swarm_abi::{Addr, mac};
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{Body, Ip, SYN, ethernet, ip, vxlan};
use swarm_tests_bpf::world::{FAR, NODE_A, NODE_B, ONE, VNI};
use swarm_tests_packets::ipv6;
use swarm_tests_packets::maps::Maps;

const POLICY: u32 = 7;
/// The one port on which [`ONE`] admits [`FAR`].
const OPEN: u16 = 80;

/// Node a, whose task [`ONE`] has a policy.
fn guarded() -> Bench {
    let mut bench = Bench::on_one_cpu(Program::UnderlayIngress);
    let maps = &mut bench.fixture;
    for (is_v6, addr, prefix_len) in [
        (false, Addr::v4 as fn([u8; 4]) -> Addr, 24),
        (true, ipv6::addr, 120),
    ] {
        let local = EndpointValue {
            ifindex: 1,
            flags: ENDPOINT_PROTECTED,
            ..EndpointValue::default()
        };
        let remote = EndpointValue {
            node: Addr::v4(NODE_B),
            identity: FIRST_PEER,
            ..EndpointValue::default()
        };
        for (name, value) in [(ONE, local), (FAR, remote)] {
            let (addr, mac) = (addr(name), mac::of(name));
            let key = EndpointKey { vni: VNI, addr };
            maps.put(names::ENDPOINTS, key, EndpointValue { mac, ..value })
                .unwrap();
        }
        let interface = InterfaceValue {
            vni: VNI,
            addr: addr(ONE),
            netmask: addr(ONE).netmask(prefix_len),
            name_be: u32::from_ne_bytes(ONE),
            policy: POLICY,
            netns_id: u32::MAX,
            ..InterfaceValue::default()
        };
        maps.put(names::INTERFACES, InterfaceKey::new(1, is_v6), interface)
            .unwrap();
    }
    let rule = RuleKey {
        prefix_len: Traffic::BITS,
        traffic: Traffic {
            policy: POLICY,
            peer: FIRST_PEER,
            pad: 0,
            proto: 6,
            port_be: OPEN.to_be(),
        },
    };
    Maps::put(maps, names::POLICY_RULES, rule, RuleValue { rule: 2 }).unwrap();
    bench
}

fn frame(packet: Ip, is_v6: bool) -> Vec<u8> {
    if !is_v6 {
        return packet.sent();
    }
    let bytes = ipv6::from_ipv4(&packet.bytes());
    ethernet(mac::of(packet.dst), mac::of(packet.src), 0x86dd, &bytes)
}

/// Checks what becomes of a packet from [`FAR`] to [`ONE`].
fn arrives(bench: &mut Bench, body: Body, is_v6: bool, is_admitted: bool) {
    let name = format!("{body:?}, IPv6: {is_v6}");
    let inner = frame(ip(FAR, ONE, body), is_v6);
    let packet = vxlan(NODE_B, NODE_A, (50_000, 4789), VNI, &inner);
    bench.program = Program::UnderlayIngress;
    if is_admitted {
        bench.sends(&name, &packet, Verdict::DeliverLocal, &inner);
    } else {
        bench.drops(&name, &packet, DropReason::Policy);
    }
}

#[test]
fn each_connection_between_two_addresses_is_judged() {
    let mut bench = guarded();
    for is_v6 in [false, true] {
        for (sport, dport) in (1000..).zip([81, OPEN, 81, OPEN]) {
            let syn = Body::Tcp(sport, dport, SYN);
            arrives(&mut bench, syn, is_v6, dport == OPEN);
        }
    }
}

#[test]
fn each_flow_that_the_task_begins_gets_replies() {
    let mut bench = guarded();
    for is_v6 in [false, true] {
        bench.program = Program::TaskIngress;
        for sport in [1000, 1001, 1002] {
            let outcome = bench.run(&frame(ip(ONE, FAR, Body::Udp(sport, 53)), is_v6));
            assert_eq!(outcome.verdicts, [(bench.program, Verdict::Encapsulate)]);
        }
        for dport in [1000, 1001, 1002, 1003] {
            arrives(&mut bench, Body::Udp(53, dport), is_v6, dport != 1003);
        }
    }
}
