//! Expected results of `tc_task_ingress`, the program for packets that a task sends, on node a.

use swarm_abi::config::DEFAULT_MASQUERADE_PORT_MIN as FIRST_PORT;
use swarm_abi::flow::vip_client_port;
use swarm_abi::maps::{
    INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, INGRESS_VNI, ServiceStats, ServiceStatsKey, SourceKey,
    SourceValue, names,
};
use swarm_abi::verdict::{DropReason, Program, Verdict};
use swarm_abi::{Addr, lb, mac};
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{ACK, Body, FIN, Ip, SYN, arp, ethernet, ip, too_long};
use swarm_tests_bpf::world::{
    CLIENT, FAR, GATEWAY, HOST_B, NODE_A, NODE_B, ONE, PUBLISHED, TARGET, TWO, TWO_INGRESS, VIP,
    VIP_EMPTY, VIP_SELF, VNI,
};

/// Makes a packet's content from a source port.
type Kind = fn(u16) -> Body;

const BROADCAST: [u8; 6] = [0xff; 6];

fn bench() -> Bench {
    Bench::new(Program::TaskIngress)
}

fn tcp(sport: u16, dport: u16, flags: u8) -> Body {
    Body::Tcp(sport, dport, flags)
}

/// A source port for which the hash chooses this backend, for flows from `ONE` to the VIP. The
/// backend sees the same port.
fn sport_for(backend: u64, body: impl Fn(u16) -> Body) -> u16 {
    sport_in(61_000..65_000, backend, body)
}

fn sport_in(ports: std::ops::Range<u16>, backend: u64, body: impl Fn(u16) -> Body) -> u16 {
    let mut ports = ports;
    ports
        .find(|sport| {
            let hash = ip(ONE, VIP, body(*sport)).tuple().hash();
            lb::maglev_slot(hash) % 2 == backend
        })
        .expect("both backends are in the table")
}

#[test]
fn arp_is_answered_for_existing_endpoints() {
    let mut bench = bench();
    let ask = |target| {
        let request = arp(1, (mac::of(ONE), ONE), ([0; 6], target));
        ethernet(BROADCAST, mac::of(ONE), 0x0806, &request)
    };
    for (name, target) in [
        ("gateway", GATEWAY),
        ("local endpoint", TWO),
        ("remote endpoint", FAR),
        ("VIP", VIP),
        ("VIP without backends", VIP_EMPTY),
    ] {
        let response = arp(2, (mac::of(target), target), (mac::of(ONE), ONE));
        let expected = ethernet(mac::of(ONE), mac::of(target), 0x0806, &response);
        bench.sends(name, &ask(target), Verdict::Arp, &expected);
    }
    bench.drops("no endpoint", &ask([10, 0, 1, 77]), DropReason::NoEndpoint);
    let own = bench.run(&ask(ONE));
    let announced = [(Program::TaskIngress, Verdict::Announcement)];
    assert_eq!((own.action, &own.verdicts[..]), (2, &announced[..]));
    let reply = arp(2, (mac::of(ONE), ONE), (mac::of(TWO), TWO));
    let reply = ethernet(BROADCAST, mac::of(ONE), 0x0806, &reply);
    bench.drops("unasked reply", &reply, DropReason::Protocol);
    bench.drops("truncated", &ask(TWO)[..30], DropReason::Truncated);
}

#[test]
fn sources_are_checked() {
    let mut bench = bench();
    let packet = ip(TWO, FAR, tcp(1, 2, SYN));
    bench.drops(
        "another task's address",
        &packet.sent(),
        DropReason::SourceSpoofed,
    );
    let key = SourceKey {
        ifindex: 1,
        addr: Addr::v4(TWO),
    };
    bench
        .fixture
        .put(names::SOURCES, key, SourceValue { vni: VNI })
        .unwrap();
    let expected = packet.encapsulated(VNI, NODE_A, NODE_B, FAR);
    bench.sends(
        "another address of its own",
        &packet.sent(),
        Verdict::Encapsulate,
        &expected,
    );
}

#[test]
fn an_address_on_one_network_is_no_source_on_another() {
    let mut bench = bench();
    let key = SourceKey {
        ifindex: 1,
        addr: Addr::v4(TWO_INGRESS),
    };
    let value = SourceValue { vni: INGRESS_VNI };
    bench.fixture.put(names::SOURCES, key, value).unwrap();
    for (name, dst) in [("endpoint", TWO), ("virtual", VIP), ("gateway", GATEWAY)] {
        let packet = ip(TWO_INGRESS, dst, Body::Udp(1, 2));
        bench.drops(name, &packet.sent(), DropReason::SourceSpoofed);
    }
    let outside = ip(TWO_INGRESS, CLIENT, Body::Udp(1, 2)).sent();
    assert_eq!(
        bench.run(&outside).action,
        7,
        "outbound traffic may use either address"
    );
}

/// A node takes VXLAN from another node's address for that node's own.
#[test]
fn no_task_reaches_the_port_on_which_nodes_accept_vxlan() {
    let mut bench = bench();
    for (name, node) in [("a node", NODE_B), ("any host", CLIENT)] {
        let packet = ip(ONE, node, Body::Udp(5000, 4789));
        bench.drops(name, &packet.sent(), DropReason::DataPathPort);
        let first_fragment = Ip {
            fragment: 0x2000,
            ..packet
        };
        bench.drops(name, &first_fragment.sent(), DropReason::DataPathPort);
    }
    bench.send_as(INGRESS_VNI, TWO_INGRESS);
    let response = ip(TWO_INGRESS, NODE_B, Body::Udp(TARGET, 4789));
    let key = response.tuple().reply_key(INGRESS_VNI);
    let translated = response.from(NODE_A).with(Body::Udp(PUBLISHED, 4789));
    let vni = INGRESS_FORWARD_VNI;
    bench.know(names::PORT_FLOWS, key, vni, &translated, Addr::NONE);
    let name = "as a reply from a published port";
    bench.drops(name, &response.sent(), DropReason::DataPathPort);
}

#[test]
fn an_unknown_interface_sends_nothing() {
    let mut bench = bench();
    let packet = ip(ONE, TWO, Body::Udp(1, 2)).sent();
    bench
        .fixture
        .map::<swarm_abi::maps::InterfaceKey, swarm_abi::maps::InterfaceValue>(names::INTERFACES)
        .unwrap()
        .remove(&swarm_abi::maps::InterfaceKey::v4(1))
        .unwrap();
    bench.drops("no identity", &packet, DropReason::UnknownInterface);
}

#[test]
fn malformed_and_foreign_packets_are_dropped() {
    let mut bench = bench();
    let good = ip(ONE, TWO, tcp(1, 2, SYN));
    let mut options = good.sent();
    options[14] = 0x46;
    let mut version = good.sent();
    version[14] = 0x65;
    let rows: [(&str, Vec<u8>, DropReason); 5] = [
        ("ip options", options, DropReason::IpOptions),
        ("wrong version", version, DropReason::Truncated),
        (
            "no tcp header",
            good.sent()[..53].to_vec(),
            DropReason::Truncated,
        ),
        (
            "ipv6 without its version",
            ethernet(mac::of(TWO), mac::of(ONE), 0x86dd, &[0; 40]),
            DropReason::Truncated,
        ),
        (
            "no endpoint there",
            good.to([10, 0, 1, 77]).sent(),
            DropReason::NoEndpoint,
        ),
    ];
    for (name, packet, reason) in rows {
        bench.drops(name, &packet, reason);
    }
    // These end in the program, after a copy for each member.
    for group in [[224, 0, 0, 1], [255; 4]] {
        let outcome = bench.run(&good.to(group).sent());
        let copied = [(Program::TaskIngress, Verdict::MulticastLocal)];
        assert_eq!((outcome.action, &outcome.verdicts[..]), (2, &copied[..]));
    }
}

#[test]
fn endpoints_are_reached_directly() {
    let mut bench = bench();
    for (name, body) in [
        ("tcp", tcp(1000, 80, ACK)),
        ("udp", Body::Udp(1000, 53)),
        ("echo", Body::Icmp(8, 77)),
        ("another protocol", Body::Other(132)),
    ] {
        let near = ip(ONE, TWO, body);
        bench.sends(name, &near.sent(), Verdict::DeliverLocal, &near.delivered());
        let far = ip(ONE, FAR, body);
        let encapsulated = far.encapsulated(VNI, NODE_A, NODE_B, FAR);
        bench.sends(name, &far.sent(), Verdict::Encapsulate, &encapsulated);
    }
    let fragment = Ip {
        fragment: 100,
        ..ip(ONE, TWO, Body::Udp(1, 2))
    };
    bench.sends(
        "fragment",
        &fragment.sent(),
        Verdict::DeliverLocal,
        &fragment.delivered(),
    );
    let large = Ip {
        payload: 1460,
        ..ip(ONE, FAR, Body::Udp(1, 2))
    };
    let expected = too_long(&large, 1450);
    for name in ["larger than the tunnel", "the same, remembered"] {
        bench.sends(name, &large.sent(), Verdict::FragNeeded, &expected);
    }
    bench.send_as(INGRESS_VNI, TWO_INGRESS);
    let to_host = ip(TWO_INGRESS, HOST_B, tcp(80, 1000, ACK));
    let encapsulated = to_host.encapsulated(INGRESS_VNI, NODE_A, NODE_B, HOST_B);
    bench.sends(
        "the other node itself",
        &to_host.sent(),
        Verdict::Encapsulate,
        &encapsulated,
    );
}

#[test]
fn a_vip_leads_to_the_backend_of_the_hash() {
    let mut bench = bench();
    let kinds: [(&str, Kind); 3] = [
        ("tcp", |sport| Body::Tcp(sport, 80, SYN)),
        ("udp", |sport| Body::Udp(sport, 53)),
        ("echo", |id| Body::Icmp(8, id)),
    ];
    for (name, body) in kinds {
        let near = ip(ONE, VIP, body(sport_for(0, body)));
        bench.sends(
            name,
            &near.sent(),
            Verdict::VipLocal,
            &near.to(TWO).delivered(),
        );
        let far = ip(ONE, VIP, body(sport_for(1, body)));
        let encapsulated = match name {
            "tcp" => far.to(FAR).offered(VNI, NODE_A, NODE_B, 7),
            _ => far.to(FAR).encapsulated(VNI, NODE_A, NODE_B, FAR),
        };
        bench.sends(name, &far.sent(), Verdict::VipRemote, &encapsulated);
    }
    let packet = ip(ONE, VIP_EMPTY, Body::Icmp(8, 1)).sent();
    bench.drops("no backend", &packet, DropReason::NoBackend);
    let fragment = Ip {
        fragment: 100,
        ..ip(ONE, VIP, Body::Udp(1, 2))
    };
    bench.drops(
        "fragment without the first",
        &fragment.sent(),
        DropReason::Fragment,
    );
    let error = ip(ONE, VIP, Body::Icmp(3, 0)).sent();
    bench.drops("error of no flow", &error, DropReason::NoFlow);
    let stats = stats(&mut bench, 7);
    assert_eq!(
        (stats.packets, stats.new_flows, stats.no_backend),
        (6, 6, 0)
    );
    assert_eq!(stats_no_backend(&mut bench), 1);
}

fn stats(bench: &mut Bench, service: u32) -> ServiceStats {
    use aya::maps::PerCpuHashMap;
    let map = bench.fixture.ebpf.map(names::SERVICE_STATS).unwrap();
    let map: PerCpuHashMap<_, ServiceStatsKey, ServiceStats> =
        PerCpuHashMap::try_from(map).unwrap();
    let of_service = map
        .iter()
        .flatten()
        .filter(|(key, _)| key.service == service);
    of_service.fold(ServiceStats::ZERO, |sum, (_, cpus)| {
        cpus.iter().fold(sum, ServiceStats::plus)
    })
}

fn stats_no_backend(bench: &mut Bench) -> u64 {
    stats(bench, 8).no_backend
}

#[test]
fn a_flow_keeps_its_backend_until_a_new_connection_re_uses_its_port() {
    let mut bench = bench();
    let sport = sport_for(0, |sport| Body::Tcp(sport, 80, SYN));
    let packet = |flags| ip(ONE, VIP, tcp(sport, 80, flags));
    let near = |flags| packet(flags).to(TWO).delivered();
    let far = |flags| packet(flags).to(FAR).encapsulated(VNI, NODE_A, NODE_B, FAR);
    bench.sends("opens", &packet(SYN).sent(), Verdict::VipLocal, &near(SYN));
    swarm_tests_bpf::world::table(&mut bench.fixture, 7, &[2]).unwrap();
    bench.sends(
        "table changed",
        &packet(ACK).sent(),
        Verdict::VipLocal,
        &near(ACK),
    );
    bench.sends(
        "syn repeated",
        &packet(SYN).sent(),
        Verdict::VipLocal,
        &near(SYN),
    );
    bench.sends("closes", &packet(FIN).sent(), Verdict::VipLocal, &near(FIN));
    bench.sends(
        "last ack",
        &packet(ACK).sent(),
        Verdict::VipLocal,
        &near(ACK),
    );
    bench.sends(
        "re-uses the port",
        &packet(SYN).sent(),
        Verdict::VipRemote,
        &packet(SYN).to(FAR).offered(VNI, NODE_A, NODE_B, 7),
    );
    bench.sends(
        "goes on",
        &packet(ACK).sent(),
        Verdict::VipRemote,
        &far(ACK),
    );
}

#[test]
fn a_packet_in_the_middle_of_a_forgotten_flow_goes_where_the_hash_says() {
    let mut bench = bench();
    let sport = sport_for(1, |sport| Body::Tcp(sport, 80, ACK));
    let packet = ip(ONE, VIP, tcp(sport, 80, ACK));
    let encapsulated = packet.to(FAR).encapsulated(VNI, NODE_A, NODE_B, FAR);
    bench.sends(
        "no entry",
        &packet.sent(),
        Verdict::VipRemote,
        &encapsulated,
    );
}

#[test]
fn a_flow_whose_backend_was_removed_gets_another() {
    use swarm_abi::maps::{EndpointKey, EndpointValue};
    let mut bench = bench();
    let sport = sport_for(0, |sport| Body::Udp(sport, 53));
    let packet = ip(ONE, VIP, Body::Udp(sport, 53));
    bench.sends(
        "first",
        &packet.sent(),
        Verdict::VipLocal,
        &packet.to(TWO).delivered(),
    );
    let two = swarm_tests_bpf::world::endpoint(VNI, TWO);
    let mut map = bench
        .fixture
        .map::<EndpointKey, EndpointValue>(names::ENDPOINTS)
        .unwrap();
    map.remove(&two).unwrap();
    bench.drops(
        "table still names it",
        &packet.sent(),
        DropReason::NoBackend,
    );
    swarm_tests_bpf::world::table(&mut bench.fixture, 7, &[2]).unwrap();
    let encapsulated = packet.to(FAR).encapsulated(VNI, NODE_A, NODE_B, FAR);
    bench.sends(
        "new table",
        &packet.sent(),
        Verdict::VipRemote,
        &encapsulated,
    );
}

#[test]
fn a_local_backends_reply_comes_from_the_vip() {
    let mut bench = bench();
    // Linux gives such a port, and could give it again for a connection with the backend itself.
    let sport = sport_in(40_000..50_000, 0, |sport| Body::Tcp(sport, 80, SYN));
    let apart = u16::from_be(vip_client_port(sport.to_be()));
    let there = ip(ONE, VIP, tcp(sport, 80, SYN));
    let seen = there.to(TWO).with(tcp(apart, 80, SYN));
    bench.sends("there", &there.sent(), Verdict::VipLocal, &seen.delivered());
    bench.send_as(VNI, TWO);
    let back = ip(TWO, ONE, tcp(80, apart, SYN | ACK));
    let expected = back.from(VIP).with(tcp(80, sport, SYN | ACK));
    bench.sends(
        "back",
        &back.sent(),
        Verdict::VipReply,
        &expected.delivered(),
    );
    let other = ip(TWO, ONE, tcp(81, sport, ACK));
    bench.sends(
        "another flow",
        &other.sent(),
        Verdict::DeliverLocal,
        &other.delivered(),
    );
}

#[test]
fn a_task_reaches_itself_through_its_vip() {
    let mut bench = bench();
    let there = ip(ONE, VIP_SELF, tcp(4000, 80, SYN));
    let seen = there.from(GATEWAY).to(ONE);
    bench.sends("there", &there.sent(), Verdict::VipLocal, &seen.delivered());
    let back = ip(ONE, GATEWAY, tcp(80, 4000, SYN | ACK));
    let expected = back.from(VIP_SELF).to(ONE);
    bench.sends(
        "back",
        &back.sent(),
        Verdict::VipReply,
        &expected.delivered(),
    );
    let stray = ip(ONE, GATEWAY, tcp(80, 4001, ACK)).sent();
    bench.drops("to the gateway, no flow", &stray, DropReason::NoEndpoint);
}

#[test]
fn the_gateway_replies_to_ping() {
    let mut bench = bench();
    let ask = ip(ONE, GATEWAY, Body::Icmp(8, 5));
    let response = ip(GATEWAY, ONE, Body::Icmp(0, 5));
    bench.sends("echo", &ask.sent(), Verdict::Echo, &response.sent());
}

/// Two VIPs with the same backend: what the client sends would look alike.
#[test]
fn flows_of_one_port_through_two_vips_stay_apart() {
    let mut bench = bench();
    swarm_tests_bpf::world::table(&mut bench.fixture, 7, &[1]).unwrap();
    swarm_tests_bpf::world::table(&mut bench.fixture, 10, &[1]).unwrap();
    let first = ip(ONE, VIP, tcp(3000, 80, SYN));
    let second = ip(ONE, VIP_SELF, tcp(3000, 80, SYN));
    let moved = second.to(TWO).with(tcp(FIRST_PORT, 80, SYN));
    for _ in 0..2 {
        let expected = first.to(TWO).delivered();
        bench.sends("first", &first.sent(), Verdict::VipLocal, &expected);
        bench.sends(
            "second",
            &second.sent(),
            Verdict::VipLocal,
            &moved.delivered(),
        );
    }
    bench.send_as(VNI, TWO);
    for (addr, sport, asked) in [(VIP, 3000, first), (VIP_SELF, FIRST_PORT, second)] {
        let response = ip(TWO, ONE, tcp(80, sport, SYN | ACK));
        let expected = ip(addr, ONE, tcp(80, 3000, SYN | ACK));
        let text = format!("reply to {asked:?}");
        bench.sends(
            &text,
            &response.sent(),
            Verdict::VipReply,
            &expected.delivered(),
        );
    }
}

#[test]
fn a_published_ports_reply_returns_through_the_ingress_node() {
    let mut bench = bench();
    bench.send_as(INGRESS_VNI, TWO_INGRESS);
    let response = ip(TWO_INGRESS, CLIENT, tcp(TARGET, 6000, SYN | ACK));
    let key = response.tuple().reply_key(INGRESS_VNI);
    let translated = response.from(NODE_B).with(tcp(PUBLISHED, 6000, SYN | ACK));
    let (vni, node) = (INGRESS_FORWARD_VNI, Addr::v4(NODE_B));
    bench.know(names::PORT_FLOWS, key, vni, &translated, node);
    let encapsulated = translated
        .routed()
        .encapsulated(INGRESS_RETURN_VNI, NODE_A, NODE_B, CLIENT);
    bench.sends(
        "other node",
        &response.sent(),
        Verdict::PublishedReturn,
        &encapsulated,
    );

    let translated = response.from(NODE_A).with(tcp(PUBLISHED, 6000, SYN | ACK));
    bench.know(names::PORT_FLOWS, key, vni, &translated, Addr::NONE);
    let mut expected = translated.routed().sent();
    expected[0..12].copy_from_slice(&response.sent()[0..12]);
    bench.sends(
        "this node",
        &response.sent(),
        Verdict::PublishedReply,
        &expected,
    );
}

#[test]
fn the_node_itself_may_not_send_outside_through_the_overlay() {
    let mut bench = bench();
    let own = swarm_tests_bpf::world::host([10, 0, 0, 2], 1);
    swarm_tests_bpf::world::add_local(&mut bench.fixture, own).unwrap();
    let packet = ip([10, 0, 0, 2], CLIENT, tcp(1, 2, SYN)).sent();
    bench.drops("outside", &packet, DropReason::NoEndpoint);
    let near = ip([10, 0, 0, 2], TWO_INGRESS, tcp(1, 2, SYN));
    bench.sends(
        "a task",
        &near.sent(),
        Verdict::DeliverLocal,
        &near.delivered(),
    );
}
