//! SNAT of outbound connections: what `tc_task_ingress` makes of their packets.

mod preferred_ports;

use std::collections::BTreeSet;

use swarm_abi::config::{
    Config, DEFAULT_MASQUERADE_PORT_MAX as LAST_PORT, DEFAULT_MASQUERADE_PORT_MIN as FIRST_PORT,
    HOST_GATEWAY,
};
use swarm_abi::csum::checksum;
use swarm_abi::maps::{INGRESS_VNI, INTERNAL, MASQUERADE_VNI, PublishedKey, PublishedValue, names};
use swarm_abi::verdict::{DropReason, Program, Verdict};
use swarm_abi::{Addr, lb, mac};
use swarm_tests_bpf::fixture::Outcome;
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{ACK, Body, FIN, Ip, RST, SYN, ip, unreachable};
use swarm_tests_bpf::world::{
    CLIENT, FAR_INGRESS, GATEWAY, HOST_A, INGRESS_GATEWAY, NODE_A, NODE_B, ONE, PUBLISHED, TARGET,
    TWO_INGRESS, VNI, add_local, config, host,
};

fn bench() -> Bench {
    Bench::new(Program::TaskIngress)
}

fn tcp(sport: u16, dport: u16, flags: u8) -> Body {
    Body::Tcp(sport, dport, flags)
}

#[test]
fn connections_to_the_outside_carry_the_nodes_address() {
    let mut bench = bench();
    // Ports are given in turn.
    for (port, name, body) in [
        (FIRST_PORT, "tcp", tcp as fn(u16, u16, u8) -> Body),
        (FIRST_PORT + 1, "udp", |sport, dport, _| {
            Body::Udp(sport, dport)
        }),
        (FIRST_PORT + 2, "echo", |id, _, _| Body::Icmp(8, id)),
    ] {
        let packet = ip(ONE, CLIENT, body(5000, 443, SYN));
        let mut expected = Ip {
            ttl: 63,
            ..packet.from(NODE_A).with(body(port, 443, SYN))
        }
        .sent();
        expected[0..12].copy_from_slice(&packet.sent()[0..12]);
        bench.sends(name, &packet.sent(), Verdict::MasqueradeOut, &expected);
        bench.sends("again", &packet.sent(), Verdict::MasqueradeOut, &expected);
    }
    let rows: [(&str, Ip, DropReason); 5] = [
        (
            "a server's segment of an unknown connection",
            ip(ONE, CLIENT, tcp(1, 2, ACK)),
            DropReason::NoFlow,
        ),
        (
            "sctp",
            ip(ONE, CLIENT, Body::Other(132)),
            DropReason::Protocol,
        ),
        (
            "ttl",
            Ip {
                ttl: 1,
                ..ip(ONE, CLIENT, tcp(1, 2, SYN))
            },
            DropReason::TtlExpired,
        ),
        (
            "fragment",
            Ip {
                fragment: 9,
                ..ip(ONE, CLIENT, tcp(1, 2, SYN))
            },
            DropReason::Fragment,
        ),
        (
            "the port for vxlan of its own node",
            ip(ONE, NODE_A, Body::Udp(1, 4789)),
            DropReason::DataPathPort,
        ),
    ];
    for (name, packet, reason) in rows {
        bench.drops(name, &packet.sent(), reason);
    }
}

#[test]
fn an_unknown_connection_is_reset_also_if_the_host_listens_on_its_port() {
    let mut bench = bench();
    let _process = std::net::TcpListener::bind(("0.0.0.0", 443)).unwrap();
    let mut segment = ip(ONE, CLIENT, tcp(40_000, 443, ACK)).sent();
    segment[..6].copy_from_slice(&mac::of(GATEWAY));
    assert_eq!(bench.run(&segment).verdicts[0].1, Verdict::NoFlowReset);
}

#[test]
fn what_a_task_sends_to_its_own_node_comes_in_through_the_nodes_own_interface() {
    let mut bench = bench();
    let there = ip(ONE, NODE_A, tcp(5000, 22, SYN));
    let seen = there.from(INGRESS_GATEWAY).with(tcp(FIRST_PORT, 22, SYN));
    let mut expected = seen.sent();
    expected[..6].copy_from_slice(&mac::of(HOST_A));
    bench.sends("there", &there.sent(), Verdict::OwnNode, &expected);
    let own = host(HOST_A, 1);
    add_local(&mut bench.fixture, own).unwrap();
    let back = ip(NODE_A, INGRESS_GATEWAY, tcp(22, FIRST_PORT, SYN | ACK));
    let expected = back.to(ONE).with(tcp(22, 5000, SYN | ACK)).delivered();
    bench.sends("back", &back.sent(), Verdict::MasqueradeIn, &expected);
    let stray = ip(NODE_A, INGRESS_GATEWAY, tcp(22, FIRST_PORT + 1, ACK)).sent();
    bench.drops("unsolicited", &stray, DropReason::NoFlow);
}

#[test]
fn a_published_port_of_its_own_node_leads_a_task_to_a_backend() {
    let mut bench = bench();
    let mut seen = BTreeSet::new();
    for (port, sport) in (FIRST_PORT..FIRST_PORT + 16).zip(5000..) {
        let packet = ip(ONE, NODE_A, tcp(sport, PUBLISHED, SYN));
        let hash = packet.from(NODE_A).tuple().hash_published();
        let translated = packet.from(HOST_A).with(tcp(port, TARGET, SYN));
        let expected = if lb::maglev_slot(hash).is_multiple_of(2) {
            translated.to(TWO_INGRESS).delivered()
        } else {
            let far = translated.to(FAR_INGRESS);
            far.offered(INGRESS_VNI, NODE_A, NODE_B, 9)
        };
        seen.insert(expected.len());
        bench.sends("there", &packet.sent(), Verdict::OwnNode, &expected);
    }
    assert_eq!(seen.len(), 2, "both backends were chosen");
}

#[test]
fn a_masquerade_port_in_use_is_not_given_away() {
    let mut bench = bench();
    let first = ip(ONE, CLIENT, tcp(5000, 53, SYN));
    assert_eq!(sport(&mut bench, &first), FIRST_PORT);
    occupy(&mut bench, FIRST_PORT + 1);
    let second = ip(ONE, CLIENT, tcp(5001, 53, SYN));
    assert_eq!(sport(&mut bench, &second), FIRST_PORT + 2);
    // A process of the node may have bound a port of the range.
    let _process = std::net::TcpListener::bind(("0.0.0.0", FIRST_PORT + 3)).unwrap();
    let third = ip(ONE, CLIENT, tcp(5002, 53, SYN));
    assert_eq!(sport(&mut bench, &third), FIRST_PORT + 4);
    // The clients of a published port would reach the task.
    let key = PublishedKey {
        port_be: (FIRST_PORT + 5).to_be(),
        proto: 6,
        pad: 0,
    };
    let port = PublishedValue::default();
    bench.fixture.put(names::PUBLISHED, key, port).unwrap();
    let beside = ip(ONE, CLIENT, tcp(5004, 53, SYN));
    assert_eq!(sport(&mut bench, &beside), FIRST_PORT + 6);
    for port in FIRST_PORT..=LAST_PORT {
        occupy(&mut bench, port);
    }
    let fourth = ip(ONE, CLIENT, tcp(5003, 53, SYN)).sent();
    bench.drops("all taken", &fourth, DropReason::PortsExhausted);
    let elsewhere = ip(ONE, NODE_B, tcp(5003, 53, SYN)).sent();
    assert_eq!(bench.run(&elsewhere).action, 7, "another destination");
}

/// An off-path sender who guesses the port of a query can spoof its reply.
#[test]
fn the_ports_of_datagrams_cannot_be_foreseen() {
    let config = Config {
        random_ports: 1,
        ..config(NODE_A, 0)
    };
    let mut bench = Bench::configured(Program::TaskIngress, config);
    let request = |port| ip(ONE, CLIENT, Body::Udp(port, 53));
    let ports: Vec<u16> = (1..=50)
        .map(|port| sport(&mut bench, &request(port)))
        .collect();
    let follow = ports
        .windows(2)
        .filter(|pair| pair[0].abs_diff(pair[1]) < 10);
    assert!(follow.count() < 5, "{ports:?}");
    assert!(
        ports
            .iter()
            .all(|port| (FIRST_PORT..=LAST_PORT).contains(port))
    );
}

/// The other end may hold the port's former connection in TIME_WAIT. It then answers the first SYN
/// with an ACK, which the task resets, and accepts a second SYN from the same port only.
#[test]
fn a_masqueraded_connection_that_is_tried_again_keeps_its_port() {
    let mut bench = bench();
    for flags in [SYN, swarm_abi::hdr::tcp::RST, SYN] {
        let packet = ip(ONE, CLIENT, tcp(5000, 443, flags));
        assert_eq!(sport(&mut bench, &packet), FIRST_PORT, "{flags}");
    }
}

/// Or a task that opens connections faster than they end would keep all others of its node from
/// that server. The task ignores a reset that does not acknowledge its SYN, and answers a wrong
/// SYN+ACK with a reset of its own.
#[test]
fn an_off_path_segment_does_not_end_a_connection_that_is_being_opened() {
    let (inside, outside) = ("tc_task_ingress", "tc_underlay_ingress");
    let mut bench = bench();
    for (sport_of_task, from_task, flags) in
        [(5000, false, RST), (5001, false, FIN), (5002, true, RST)]
    {
        let there = ip(ONE, CLIENT, tcp(sport_of_task, 443, SYN));
        let port = sport(&mut bench, &there);
        let from_server = |flags| ip(CLIENT, NODE_A, tcp(443, port, flags)).sent();
        let mut send = |name, packet: &[u8]| bench.fixture.run(name, packet).unwrap();
        if from_task {
            send(inside, &there.with(tcp(sport_of_task, 443, flags)).sent());
        } else {
            send(outside, &from_server(flags));
        }
        let response = send(outside, &from_server(SYN | ACK));
        assert_eq!(
            response.verdicts[0].1,
            Verdict::MasqueradeIn,
            "{flags} {from_task}"
        );
    }
}

/// One of so many resets has a number that the task would look at, and none the next one.
#[test]
fn a_thousand_forged_resets_do_not_end_a_connection() {
    let mut bench = bench();
    let there = |flags| ip(ONE, CLIENT, tcp(5000, 443, flags));
    let port = sport(&mut bench, &there(SYN));
    let from_server = |flags, seq| Ip {
        seq,
        ..ip(CLIENT, NODE_A, tcp(443, port, flags))
    };
    let outside = "tc_underlay_ingress";
    let mut arrives = |packet: Ip| {
        let outcome = bench.fixture.run(outside, &packet.sent()).unwrap();
        outcome.verdicts[0].1
    };
    assert_eq!(arrives(from_server(SYN | ACK, 1)), Verdict::MasqueradeIn);
    bench
        .fixture
        .run("tc_task_ingress", &there(ACK).sent())
        .unwrap();
    let mut arrives = |packet: Ip| {
        let outcome = bench.fixture.run(outside, &packet.sent()).unwrap();
        outcome.verdicts[0].1
    };
    for number in 0..1024_u32 {
        arrives(from_server(RST, 5 + (number << 22)));
    }
    assert_eq!(arrives(from_server(ACK, 2)), Verdict::MasqueradeIn);
    assert_eq!(bench.fixture.flows(names::NAT_FLOWS).unwrap().len(), 1);
}

#[test]
fn connections_that_are_not_established_keep_no_port_from_a_new_one() {
    const PORTS: u16 = 100;
    let config = Config {
        masquerade_port_max: FIRST_PORT + PORTS - 1,
        ..config(NODE_A, 0)
    };
    let mut bench = Bench::configured(Program::TaskIngress, config);
    for from in 1..=3 * PORTS {
        let packet = ip(ONE, CLIENT, tcp(from, 53, SYN));
        assert!(sport(&mut bench, &packet) >= FIRST_PORT, "{from}");
    }
}

/// The server may remember a port for a minute, and then it answers the port's next connection only
/// when its client tries again.
#[test]
fn a_task_that_floods_a_server_leaves_the_other_tasks_ports_that_the_server_has_not_seen() {
    const OTHER: [u8; 4] = [10, 0, 1, 77];
    const PORTS: u16 = 2_000;
    let config = Config {
        masquerade_port_max: FIRST_PORT + PORTS - 1,
        ..config(NODE_A, 0)
    };
    let mut bench = Bench::configured(Program::TaskIngress, config);
    let mut ports_of = |task, number| {
        bench.send_as(VNI, task);
        let from = 1..=number;
        from.map(|from| sport(&mut bench, &ip(task, CLIENT, tcp(from, 53, SYN))))
            .collect::<BTreeSet<u16>>()
    };
    let of_flood = ports_of(ONE, 3 * PORTS);
    let of_other = ports_of(OTHER, PORTS / 10);
    assert_eq!(of_other.len(), usize::from(PORTS / 10));
    assert_eq!(of_flood.intersection(&of_other).count(), 0);
}

/// What `tc_underlay_ingress` makes of a packet.
fn from_outside(bench: &mut Bench, frame: &[u8]) -> Outcome {
    bench.fixture.run("tc_underlay_ingress", frame).unwrap()
}

#[test]
fn whatever_returns_to_a_task_has_its_ttl_decremented() {
    const MORE_FRAGMENTS: u16 = 0x2000;
    let mut bench = bench();
    let query = ip(ONE, CLIENT, Body::Udp(5000, 53));
    let port = sport(&mut bench, &query);
    let reply = ip(CLIENT, NODE_A, Body::Udp(53, port));
    let first = Ip {
        fragment: MORE_FRAGMENTS,
        ..reply
    };
    let later = Ip {
        fragment: 1,
        ..reply.with(Body::Other(17))
    };
    let error = unreachable(
        CLIENT,
        NODE_A,
        &query.from(NODE_A).with(Body::Udp(port, 53)).bytes(),
    );
    for packet in [reply.bytes(), first.bytes(), later.bytes(), error] {
        for (ttl, expected) in [
            (2, None),
            (1, Some(DropReason::TtlExpired)),
            (0, Some(DropReason::TtlExpired)),
        ] {
            let mut frame = [&reply.sent()[..14], &packet].concat();
            frame[22] = ttl;
            frame[24..26].fill(0);
            let sum = checksum(&frame[14..34]);
            frame[24..26].copy_from_slice(&sum.to_ne_bytes());
            let outcome = from_outside(&mut bench, &frame);
            assert_eq!(outcome.drops.first(), expected.as_ref(), "{packet:?} {ttl}");
            if expected.is_none() {
                let header = &outcome.packet[14..34];
                assert_eq!(
                    (header[8], &header[16..], checksum(header)),
                    (1, &ONE[..], 0)
                );
            }
        }
    }
}

#[test]
fn a_published_range_that_covers_the_snat_ports_does_not_cut_tasks_off() {
    let config = Config {
        masquerade_port_max: FIRST_PORT + 7,
        ..config(NODE_A, 0)
    };
    let mut bench = Bench::configured(Program::TaskIngress, config);
    for port in FIRST_PORT..=FIRST_PORT + 7 {
        let key = PublishedKey {
            port_be: port.to_be(),
            proto: 17,
            pad: 0,
        };
        bench
            .fixture
            .put(names::PUBLISHED, key, PublishedValue::default())
            .unwrap();
    }
    let port = sport(&mut bench, &ip(ONE, CLIENT, Body::Udp(40_000, 9)));
    assert_eq!(receiver(&mut bench, port), Some(ONE));
}

#[test]
fn the_host_gateway_is_no_way_around_an_allow_list_or_an_internal_network() {
    let mut bench = bench();
    let key = PublishedKey {
        port_be: PUBLISHED.to_be(),
        proto: 6,
        pad: 0,
    };
    let syn = |from| ip(ONE, HOST_GATEWAY, tcp(from, PUBLISHED, SYN)).sent();
    bench.fixture.allow(key, &[(CLIENT, 32)]).unwrap();
    bench.drops("not on the list", &syn(5000), DropReason::NotAllowed);
    bench.fixture.allow(key, &[(NODE_A, 32)]).unwrap();
    assert_eq!(bench.run(&syn(5001)).verdicts[0].1, Verdict::OwnNode);
    bench.send_as_one_with(VNI, ONE, INTERNAL);
    bench.drops("internal", &syn(5002), DropReason::Internal);
}

/// The source port with which a packet leaves.
fn sport(bench: &mut Bench, packet: &Ip) -> u16 {
    let sent = bench.run(&packet.sent()).packet;
    u16::from_be_bytes([sent[34], sent[35]])
}

/// Lets another task occupy a SNAT port towards the client's port 53.
fn occupy(bench: &mut Bench, port: u16) {
    let response = ip(CLIENT, NODE_A, tcp(53, port, ACK));
    let key = response.tuple().reply_key(MASQUERADE_VNI);
    let expected = response.to([10, 0, 9, 9]);
    bench.know(names::NAT_FLOWS, key, VNI, &expected, Addr::NONE);
}

/// The task that gets a datagram from the client's port 9 to this port of the node.
fn receiver(bench: &mut Bench, port: u16) -> Option<[u8; 4]> {
    let outcome = from_outside(bench, &ip(CLIENT, NODE_A, Body::Udp(9, port)).sent());
    (outcome.action == 7).then(|| outcome.packet[30..34].try_into().unwrap())
}
