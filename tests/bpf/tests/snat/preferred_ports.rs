//! The source ports that come before the SNAT range: the own port of a UDP socket, and high ports.

use std::collections::BTreeSet;

use swarm_abi::Addr;
use swarm_abi::config::{
    Config, DEFAULT_MASQUERADE_PORT_MAX as LAST_PORT, DEFAULT_MASQUERADE_PORT_MIN as FIRST_PORT,
    FIRST_HIGH_PORT,
};
use swarm_abi::maps::{
    EndpointKey, EndpointValue, INGRESS_VNI, PublishedKey, PublishedValue, ServiceKey, names,
};
use swarm_abi::verdict::Program;
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{Body, SYN, ip};
use swarm_tests_bpf::world::{
    CLIENT, FAR_INGRESS, NODE_A, NODE_B, ONE, TWO, TWO_INGRESS, VNI, config, endpoint, table,
};

use super::{receiver, sport, tcp};

const SIP: u16 = 5_060;

/// A node with the agent's default ports, on which [`TWO_INGRESS`] sends and has UDP port [`SIP`].
fn publishing_sip() -> Bench {
    let config = Config {
        kept_ports_end: 32_768,
        prefers_high_ports: 1,
        ..config(NODE_A, 0)
    };
    let mut bench = Bench::configured(Program::TaskIngress, config);
    table(&mut bench.fixture, 9, &[3]).unwrap();
    for (port, service, target, only_at) in [
        (SIP, 9, SIP, None),
        (40_000, 9, 40_000, None),
        (5_061, 11, 5_061, None),
        (6_000, 9, 5_070, None),
        (5_080, 9, 5_080, Some(NODE_A)),
        (5_081, 9, 5_081, Some([127, 0, 0, 1])),
    ] {
        let key = PublishedKey {
            port_be: port.to_be(),
            proto: 17,
            pad: 0,
        };
        let value = PublishedValue {
            service,
            target_port_be: u16::to_be(target),
            backend_count: 1,
            ..PublishedValue::default()
        };
        if let Some(addr) = only_at {
            let key = ServiceKey {
                addr: Addr::v4(addr),
                port_be: key.port_be,
                proto: 17,
                ..ServiceKey::default()
            };
            bench.fixture.put(names::ADDRESS_PORTS, key, value).unwrap();
        }
        let value = only_at.map_or(value, |_| PublishedValue::default());
        bench.fixture.put(names::PUBLISHED, key, value).unwrap();
    }
    bench.send_as(INGRESS_VNI, TWO_INGRESS);
    bench
}

#[test]
fn udp_keeps_its_source_port_where_that_is_safe() {
    let mut bench = publishing_sip();
    let _process = std::net::UdpSocket::bind(("0.0.0.0", 5_063)).unwrap();
    for (name, port, is_kept) in [
        ("published for the task", SIP, true),
        ("published among the host's ephemeral ports", 40_000, true),
        ("published at the source address", 5_080, true),
        ("published at another address", 5_081, false),
        ("not published", 5_062, true),
        ("the target of another port", 5_070, true),
        ("published for another service", 5_061, false),
        ("published for another port of the task", 6_000, false),
        ("of a process of the host", 5_063, false),
        ("privileged", 123, false),
        ("the data path's", 4_789, false),
        ("ephemeral", 40_001, false),
    ] {
        let seen = sport(&mut bench, &ip(TWO_INGRESS, CLIENT, Body::Udp(port, 9)));
        assert!(
            if is_kept {
                seen == port
            } else {
                seen >= FIRST_HIGH_PORT
            },
            "{name}: {seen}"
        );
        assert_eq!(receiver(&mut bench, seen), Some(TWO_INGRESS), "{name}");
    }
    // The other node would take it for one of two services that reply to each other for ever.
    let to_node = ip(TWO_INGRESS, NODE_B, Body::Udp(SIP, SIP));
    assert!((FIRST_PORT..=LAST_PORT).contains(&sport(&mut bench, &to_node)));
    let _later_process = std::net::UdpSocket::bind(("0.0.0.0", 5_062)).unwrap();
    assert_eq!(receiver(&mut bench, 5_062), None);
}

#[test]
fn a_kept_port_stays_with_its_task_until_that_is_gone() {
    let mut bench = publishing_sip();
    let from = |task| ip(task, CLIENT, Body::Udp(5_062, 9));
    assert_eq!(sport(&mut bench, &from(TWO_INGRESS)), 5_062);
    assert_eq!(receiver(&mut bench, 5_062), Some(TWO_INGRESS));
    assert_eq!(sport(&mut bench, &from(TWO_INGRESS)), 5_062);
    bench.send_as(VNI, ONE);
    let other = sport(&mut bench, &from(ONE));
    assert_eq!(receiver(&mut bench, other), Some(ONE));
    assert_eq!(receiver(&mut bench, 5_062), Some(TWO_INGRESS));

    let mut endpoints = bench
        .fixture
        .map::<EndpointKey, EndpointValue>(names::ENDPOINTS)
        .unwrap();
    endpoints
        .remove(&endpoint(INGRESS_VNI, TWO_INGRESS))
        .unwrap();
    bench.send_as(VNI, TWO);
    assert_eq!(sport(&mut bench, &from(TWO)), 5_062);
    assert_eq!(receiver(&mut bench, 5_062), Some(TWO));
}

#[test]
fn a_task_does_not_take_the_client_of_another_replica() {
    let mut bench = publishing_sip();
    assert_eq!(receiver(&mut bench, SIP), Some(TWO_INGRESS));
    bench.send_as(INGRESS_VNI, FAR_INGRESS);
    assert_ne!(
        sport(&mut bench, &ip(FAR_INGRESS, CLIENT, Body::Udp(SIP, 9))),
        SIP
    );
    assert_eq!(
        sport(&mut bench, &ip(FAR_INGRESS, CLIENT, Body::Udp(SIP, 10))),
        SIP
    );
    assert_eq!(receiver(&mut bench, SIP), Some(TWO_INGRESS));
}

#[test]
fn high_ports_come_first_and_none_is_used_twice_within_time_wait() {
    let mut bench = publishing_sip();
    let ports: Vec<u16> = (1..=5_000)
        .map(|from| {
            let (_, sent) = bench
                .fixture
                .pass(
                    "tc_task_ingress",
                    &ip(TWO_INGRESS, CLIENT, tcp(from, 443, SYN)).sent(),
                )
                .unwrap();
            u16::from_be_bytes([sent[34], sent[35]])
        })
        .collect();
    assert!(ports[..500].iter().all(|port| *port >= FIRST_HIGH_PORT));
    assert_eq!(ports.iter().collect::<BTreeSet<_>>().len(), ports.len());
}

/// STUN reports the port that one server has seen, and the peers then send to it.
#[test]
fn one_udp_socket_has_one_outside_port_towards_all_peers() {
    let mut bench = publishing_sip();
    let mut seen = |port| -> BTreeSet<u16> {
        let to_peer = |last| {
            ip(
                TWO_INGRESS,
                [203, 0, 113, last],
                Body::Udp(port, 3_400 + u16::from(last)),
            )
        };
        (1..20)
            .map(|last| sport(&mut bench, &to_peer(last)))
            .collect()
    };
    let (one, other) = (seen(41_641), seen(51_820));
    assert!(
        one.len() == 1 && other.len() == 1 && one != other,
        "{one:?} {other:?}"
    );
}

/// Other sockets have a tenth of the ports towards the STUN server.
#[test]
fn a_peer_sees_the_port_that_a_busy_server_has_seen() {
    let mut bench = publishing_sip();
    let mut seen = |port, peer| {
        let datagram = ip(TWO_INGRESS, CLIENT, Body::Udp(port, peer)).sent();
        let (_, sent) = bench.fixture.pass("tc_task_ingress", &datagram).unwrap();
        u16::from_be_bytes([sent[34], sent[35]])
    };
    for (port, peer) in (41_000..41_500).zip(10_000..) {
        assert_eq!(seen(port, 3_478), seen(port, peer), "{port}");
    }
}

#[test]
fn a_ban_and_an_allow_list_hold_for_a_peer_to_which_the_server_has_sent_first() {
    let mut bench = publishing_sip();
    let first = ip(TWO_INGRESS, CLIENT, Body::Udp(SIP, 9));
    assert_eq!(sport(&mut bench, &first), SIP);
    assert_eq!(receiver(&mut bench, SIP), Some(TWO_INGRESS));
    bench
        .fixture
        .ban(&crate::filtering::bans::bans("192.0.2.3"))
        .unwrap();
    assert_eq!(receiver(&mut bench, SIP), None);
    bench.fixture.ban(&[]).unwrap();
    assert_eq!(receiver(&mut bench, SIP), Some(TWO_INGRESS));
    let key = PublishedKey {
        port_be: SIP.to_be(),
        proto: 17,
        pad: 0,
    };
    bench
        .fixture
        .allow(key, &[([198, 51, 100, 0], 24)])
        .unwrap();
    assert_eq!(receiver(&mut bench, SIP), None);
}
