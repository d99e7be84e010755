//! Expected results of `tc_underlay_ingress`, the program for packets that arrive from the
//! underlay, on node a.

use swarm_abi::Addr;
use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{
    INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, INGRESS_VNI, MASQUERADE_VNI, names,
};
use swarm_abi::verdict::{DropReason, Program, Verdict};
use swarm_abi::{lb, mac};
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{ACK, Body, Ip, SYN, ethernet, ip, too_long, vxlan};
use swarm_tests_bpf::world::{
    CLIENT, FAR, FAR_INGRESS, HOST_A, NODE_A, NODE_B, ONE, PUBLISHED, TARGET, TWO, TWO_INGRESS,
    VIP, VNI, publish,
};

/// One of the ports for connections of tasks to the outside.
const MASQUERADED: u16 = 20_000;

/// Makes a packet's content from a source port.
type Kind = fn(u16) -> Body;

fn bench() -> Bench {
    Bench::new(Program::UnderlayIngress)
}

fn tcp(sport: u16, dport: u16, flags: u8) -> Body {
    Body::Tcp(sport, dport, flags)
}

#[test]
fn packets_for_others_are_left_to_the_kernel() {
    let mut bench = bench();
    let good = ip(CLIENT, NODE_A, tcp(1000, 22, SYN));
    let mut options = good.sent();
    options[14] = 0x46;
    let rows: [(&str, Vec<u8>); 10] = [
        ("ssh to the node", good.sent()),
        ("another destination", good.to([198, 51, 100, 1]).sent()),
        (
            "published port of another address",
            good.to(NODE_B).with(tcp(1, PUBLISHED, SYN)).sent(),
        ),
        ("arp", ethernet([0xff; 6], [2; 6], 0x0806, &[0; 28])),
        ("ipv6", ethernet([2; 6], [2; 6], 0x86dd, &[0; 40])),
        ("options", options),
        ("truncated", good.sent()[..40].to_vec()),
        ("echo to the node", good.with(Body::Icmp(8, 7)).sent()),
        (
            "a connection that the node's own NAT may know",
            good.with(tcp(443, MASQUERADED, ACK)).sent(),
        ),
        (
            "echo with the number of a masquerade port",
            good.with(Body::Icmp(0, MASQUERADED)).sent(),
        ),
    ];
    for (name, packet) in rows {
        bench.passes(name, &packet);
    }
}

#[test]
fn vxlan_is_decapsulated_for_endpoints_of_this_node() {
    let mut bench = bench();
    for (name, body) in [
        ("tcp", tcp(1, 2, ACK)),
        ("udp", Body::Udp(1, 2)),
        ("echo", Body::Icmp(8, 3)),
        ("another protocol", Body::Other(132)),
    ] {
        let packet = ip(FAR, ONE, body);
        let arrives = packet.tunnelled(VNI, ONE);
        bench.sends(name, &arrives, Verdict::DeliverLocal, &packet.delivered());
    }
}

#[test]
fn the_node_itself_takes_only_replies() {
    let mut bench = bench();
    let replies: [(&str, Ip); 3] = [
        ("tcp", ip(FAR_INGRESS, HOST_A, tcp(80, 4000, ACK))),
        ("udp", ip(FAR_INGRESS, HOST_A, Body::Udp(80, 4000))),
        ("echo", ip(FAR_INGRESS, HOST_A, Body::Icmp(0, 9))),
    ];
    for (name, reply) in replies {
        let arrives = reply.tunnelled(INGRESS_VNI, HOST_A);
        bench.drops(name, &arrives, DropReason::Unasked);
        let key = reply.tuple().reply_key(INGRESS_VNI);
        bench.know(names::VIP_FLOWS, key, INGRESS_VNI, &reply, Addr::NONE);
        let expected = reply.delivered();
        bench.sends(name, &arrives, Verdict::DeliverLocal, &expected);
    }
}

#[test]
fn vxlan_from_unknown_peers_or_for_other_networks_is_dropped() {
    let mut bench = bench();
    let packet = ip(FAR, ONE, tcp(1, 2, ACK));
    let inner = ethernet(mac::of(ONE), mac::of(FAR), 0x0800, &packet.bytes());
    let mut no_vni = packet.tunnelled(VNI, ONE);
    no_vni[42] = 0;
    let mut not_ip = packet.tunnelled(VNI, ONE);
    not_ip[62] = 0x86;
    let unknown_peer = vxlan(CLIENT, NODE_A, (50_000, 4789), VNI, &inner);
    let good = packet.tunnelled(VNI, ONE);
    let no_endpoint = packet.to([10, 0, 1, 77]).tunnelled(VNI, ONE);
    let elsewhere = ip(ONE, FAR, tcp(1, 2, ACK)).tunnelled(VNI, FAR);
    let rows: [(&str, Vec<u8>, DropReason); 9] = [
        ("unknown node", unknown_peer, DropReason::UnknownPeer),
        (
            "wrong network",
            packet.tunnelled(VNI + 1, ONE),
            DropReason::UnknownVni,
        ),
        ("no endpoint", no_endpoint, DropReason::UnknownVni),
        ("no network number", no_vni, DropReason::UnknownVni),
        ("not ipv4 inside", not_ip, DropReason::Protocol),
        (
            "endpoint of the other node",
            elsewhere,
            DropReason::NotLocal,
        ),
        (
            "no vxlan header",
            good[..48].to_vec(),
            DropReason::Truncated,
        ),
        (
            "no inner ethernet",
            good[..60].to_vec(),
            DropReason::Truncated,
        ),
        ("no inner ip", good[..80].to_vec(), DropReason::Truncated),
    ];
    for (name, packet, reason) in rows {
        bench.drops(name, &packet, reason);
    }
}

#[test]
fn a_peer_sends_only_for_the_endpoints_behind_it() {
    let mut bench = bench();
    let udp = Body::Udp(1, 2);
    for (name, packet, vni) in [
        ("an endpoint of this node", ip(ONE, TWO, udp), VNI),
        ("an unassigned address", ip([10, 0, 1, 77], TWO, udp), VNI),
        ("an address outside", ip(CLIENT, TWO, udp), VNI),
        (
            "an endpoint of another network",
            ip(FAR_INGRESS, TWO, udp),
            VNI,
        ),
        (
            "this node itself",
            ip(HOST_A, TWO_INGRESS, udp),
            INGRESS_VNI,
        ),
    ] {
        let arrives = packet.tunnelled(vni, packet.dst);
        bench.drops(name, &arrives, DropReason::ForeignSource);
    }
}

/// The numbers that nodes use among themselves carry clients' packets and replies of published
/// ports, nothing else.
#[test]
fn a_reserved_network_carries_only_what_belongs_there() {
    let mut bench = bench();
    let client = ip(CLIENT, NODE_B, tcp(6000, PUBLISHED, SYN));
    let reply = ip(NODE_A, CLIENT, tcp(PUBLISHED, 6000, ACK));
    let to_data_path = reply.with(Body::Udp(PUBLISHED, 4789));
    let rows = [
        (
            "an endpoint as client",
            client
                .from(FAR_INGRESS)
                .tunnelled(INGRESS_FORWARD_VNI, TWO_INGRESS),
            DropReason::SourceSpoofed,
        ),
        (
            "a reply from a port that is not published",
            reply
                .with(tcp(22, 6000, ACK))
                .tunnelled(INGRESS_RETURN_VNI, CLIENT),
            DropReason::NotPublished,
        ),
        (
            "a reply to the port for vxlan",
            to_data_path.tunnelled(INGRESS_RETURN_VNI, CLIENT),
            DropReason::DataPathPort,
        ),
        (
            "the node-local network",
            ip(FAR, ONE, Body::Udp(1, 2)).tunnelled(0, ONE),
            DropReason::UnknownVni,
        ),
        (
            "the number of masqueraded flows",
            ip(FAR, ONE, Body::Udp(1, 2)).tunnelled(MASQUERADE_VNI, ONE),
            DropReason::UnknownVni,
        ),
    ];
    for (name, packet, reason) in rows {
        bench.drops(name, &packet, reason);
    }
    let spoofed = client.from(TWO_INGRESS).to(NODE_A).sent();
    bench.drops("a client in disguise", &spoofed, DropReason::SourceSpoofed);
}

#[test]
fn a_remote_backends_reply_comes_from_the_vip() {
    let mut bench = bench();
    let rows = [
        ("tcp", tcp(80, 4000, SYN | ACK)),
        ("udp", Body::Udp(53, 4000)),
        ("echo", Body::Icmp(0, 9)),
    ];
    for (name, body) in rows {
        let back = ip(FAR, ONE, body);
        let key = back.tuple().reply_key(VNI);
        bench.know(names::VIP_FLOWS, key, VNI, &back.from(VIP), Addr::NONE);
        let arrives = back.tunnelled(VNI, ONE);
        // An endpoint that never sent to a VIP is not looked up.
        bench.sends(name, &arrives, Verdict::DeliverLocal, &back.delivered());
    }
    bench.fixture.mark_vip_client(1).unwrap();
    for (name, body) in rows {
        let back = ip(FAR, ONE, body);
        let arrives = back.tunnelled(VNI, ONE);
        bench.sends(
            name,
            &arrives,
            Verdict::VipReply,
            &back.from(VIP).delivered(),
        );
    }
}

/// A client's packet to the published port for which the hash chooses this backend.
fn to_published(backend: u64, body: Kind) -> Ip {
    (40_000..50_000)
        .map(|sport| ip(CLIENT, NODE_A, body(sport)))
        .find(|packet| lb::maglev_slot(packet.tuple().hash_published()) % 2 == backend)
        .expect("both backends are in the table")
}

fn with_target(packet: Ip) -> Ip {
    let body = match packet.body {
        Body::Tcp(sport, _, flags) => Body::Tcp(sport, TARGET, flags),
        Body::Udp(sport, _) => Body::Udp(sport, TARGET),
        Body::Icmp(..) | Body::Other(_) => packet.body,
    };
    packet.with(body)
}

#[test]
fn a_published_port_leads_to_the_backend_of_the_hash() {
    let mut bench = bench();
    let kinds: [(&str, Kind); 2] = [
        ("tcp", |sport| Body::Tcp(sport, PUBLISHED, SYN)),
        ("udp", |sport| Body::Udp(sport, PUBLISHED)),
    ];
    for (name, body) in kinds {
        let near = to_published(0, body);
        let expected = with_target(near.to(TWO_INGRESS)).routed().delivered();
        bench.sends(name, &near.sent(), Verdict::PublishedLocal, &expected);
        let far = to_published(1, body);
        let backend = u32::from_ne_bytes(FAR_INGRESS);
        let encapsulated = match name {
            "tcp" => far.offered(INGRESS_FORWARD_VNI, NODE_A, NODE_B, backend),
            _ => far.encapsulated(INGRESS_FORWARD_VNI, NODE_A, NODE_B, FAR_INGRESS),
        };
        bench.sends(name, &far.sent(), Verdict::PublishedForward, &encapsulated);
    }
    let near = to_published(0, |sport| Body::Udp(sport, PUBLISHED));
    publish(&mut bench.fixture, 9, &[4]).unwrap();
    let expected = with_target(near.to(TWO_INGRESS)).routed().delivered();
    bench.sends(
        "keeps its backend",
        &near.sent(),
        Verdict::PublishedLocal,
        &expected,
    );
}

#[test]
fn a_client_gets_the_mtu_of_the_tunnel_for_a_packet_that_does_not_fit() {
    let mut bench = bench();
    let far = to_published(1, |sport| Body::Udp(sport, PUBLISHED));
    let fits = Ip {
        payload: 1450 - 28,
        ..far
    };
    let encapsulated = fits.encapsulated(INGRESS_FORWARD_VNI, NODE_A, NODE_B, FAR_INGRESS);
    bench.sends(
        "largest",
        &fits.sent(),
        Verdict::PublishedForward,
        &encapsulated,
    );

    let large = Ip {
        payload: 1451 - 28,
        ..far
    };
    let expected = too_long(&large, 1450);
    bench.sends("too large", &large.sent(), Verdict::FragNeeded, &expected);
    let may_fragment = Ip {
        fragment: 0,
        ..large
    };
    // It would be fragmented, but the interface for the second fragment is down.
    let name = "too large, without df";
    bench.drops(name, &may_fragment.sent(), DropReason::TooBig);

    let near = to_published(0, |sport| Body::Udp(sport, PUBLISHED));
    let near = Ip {
        payload: 1451 - 28,
        ..near
    };
    let expected = with_target(near.to(TWO_INGRESS)).routed().delivered();
    bench.sends(
        "local backend",
        &near.sent(),
        Verdict::PublishedLocal,
        &expected,
    );
}

#[test]
fn a_forwarded_packet_is_translated_on_the_backends_node() {
    let mut bench = bench();
    let packet = ip(CLIENT, NODE_B, tcp(6000, PUBLISHED, SYN));
    let arrives = packet.tunnelled(INGRESS_FORWARD_VNI, TWO_INGRESS);
    let expected = with_target(packet.to(TWO_INGRESS)).routed().delivered();
    bench.sends("first", &arrives, Verdict::PublishedDeliver, &expected);
    bench.sends("second", &arrives, Verdict::PublishedDeliver, &expected);
    let reply = ip(TWO_INGRESS, CLIENT, tcp(TARGET, 6000, ACK)).tuple();
    let key = reply.reply_key(INGRESS_VNI);
    let flows = bench.fixture.flows(names::PORT_UNCONFIRMED).unwrap();
    let FlowEntry { key: found, value } = flows[0].reply().unwrap();
    assert_eq!((found, flows.len()), (key, 1));
    assert_eq!(
        (value.src, value.node),
        (Addr::v4(NODE_B), Addr::v4(NODE_B))
    );
    assert_eq!(value.sport_be, PUBLISHED.to_be());

    let other_port = packet.with(tcp(6000, 9999, SYN));
    let unknown = other_port.tunnelled(INGRESS_FORWARD_VNI, TWO_INGRESS);
    let fragment = Ip {
        fragment: 100,
        ..packet
    };
    let rows: [(&str, Vec<u8>, DropReason); 4] = [
        ("port not published", unknown, DropReason::NotPublished),
        (
            "no such backend",
            packet.tunnelled(INGRESS_FORWARD_VNI, TWO),
            DropReason::NoEndpoint,
        ),
        (
            "other node's",
            packet.tunnelled(INGRESS_FORWARD_VNI, FAR_INGRESS),
            DropReason::NotLocal,
        ),
        (
            "fragment without the first",
            fragment.tunnelled(INGRESS_FORWARD_VNI, TWO_INGRESS),
            DropReason::Fragment,
        ),
    ];
    for (name, packet, reason) in rows {
        bench.drops(name, &packet, reason);
    }
}

#[test]
fn a_returned_reply_goes_out_to_the_client() {
    let mut bench = bench();
    let reply = ip(NODE_A, CLIENT, tcp(PUBLISHED, 6000, ACK));
    let arrives = reply.tunnelled(INGRESS_RETURN_VNI, CLIENT);
    let mut expected = reply.sent();
    expected[0..12].copy_from_slice(&arrives[0..12]);
    bench.sends("reply", &arrives, Verdict::PublishedReply, &expected);
    let forged = reply.from(NODE_B).tunnelled(INGRESS_RETURN_VNI, CLIENT);
    bench.drops("not this node's address", &forged, DropReason::NoFlow);

    let moved = reply.from(NODE_B);
    let key = moved.tuple().reply_key(INGRESS_RETURN_VNI);
    let backend = Addr::v4(NODE_B);
    bench.know(names::PORT_FLOWS, key, INGRESS_FORWARD_VNI, &moved, backend);
    let mut expected = moved.sent();
    expected[0..12].copy_from_slice(&arrives[0..12]);
    let name = "from an address that another node has taken over";
    bench.sends(name, &forged, Verdict::PublishedReply, &expected);
}

/// The address has moved to the other node, which has chosen a task of this one for a forged
/// packet.
#[test]
fn replies_still_return_through_a_node_whose_flow_was_replaced() {
    let mut bench = bench();
    let asked = ip(CLIENT, NODE_B, tcp(6000, PUBLISHED, ACK));
    let key = asked.tuple().forward_key(INGRESS_FORWARD_VNI);
    bench.know(
        names::PORT_FLOWS,
        key,
        INGRESS_RETURN_VNI,
        &asked,
        Addr::v4(NODE_B),
    );
    bench.run(&asked.tunnelled(INGRESS_FORWARD_VNI, TWO_INGRESS));
    let reply = ip(NODE_B, CLIENT, tcp(PUBLISHED, 6000, ACK));
    let outcome = bench.run(&reply.tunnelled(INGRESS_RETURN_VNI, CLIENT));
    assert_eq!(outcome.verdicts[0].1, Verdict::PublishedReply);
}

#[test]
fn masqueraded_replies_reach_their_task() {
    let mut bench = bench();
    for (name, body, translated) in [
        ("tcp", tcp(443, MASQUERADED, ACK), tcp(443, 5000, ACK)),
        ("udp", Body::Udp(53, MASQUERADED), Body::Udp(53, 5000)),
        ("echo", Body::Icmp(0, MASQUERADED), Body::Icmp(0, 5000)),
    ] {
        let reply = ip(CLIENT, NODE_A, body);
        let key = reply.tuple().reply_key(MASQUERADE_VNI);
        for (task, outcome) in [
            (ONE, Ok(Verdict::MasqueradeIn)),
            ([10, 0, 1, 77], Err(DropReason::NoEndpoint)),
            (FAR, Err(DropReason::NotLocal)),
        ] {
            let expected = reply.to(task).with(translated).routed();
            bench.know(names::NAT_FLOWS, key, VNI, &expected, Addr::NONE);
            match outcome {
                Ok(verdict) => {
                    bench.sends(name, &reply.sent(), verdict, &expected.delivered());
                }
                Err(reason) => bench.drops(name, &reply.sent(), reason),
            }
        }
    }
}
