//! Per-client quotas: a client cannot fill the maps of established flows, which evict nothing, and
//! its flows do not keep others out of the maps that do.

use swarm_abi::config::{Config, DEFAULT_MASQUERADE_PORT_MIN as FIRST_PORT};
use swarm_abi::conntrack::table::{FlowLayout, Kind};
use swarm_abi::maps::names;
use swarm_abi::verdict::Program;
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{ACK, Body, Ip, SYN, ip};
use swarm_tests_bpf::world::{self, CLIENT, NODE_A, ONE, TARGET, TWO, VIP, VNI};

/// Established flows that a client may have here.
const QUOTA: u32 = 3;
/// Another client than [`ONE`].
const OTHER: [u8; 4] = [10, 0, 1, 77];

/// Each pair of request and reply would occupy one of the node's ports towards that server.
#[test]
fn a_client_leaves_the_others_ports_towards_every_server() {
    const PORTS: u16 = 200;
    let config = Config {
        masquerade_port_max: FIRST_PORT + PORTS - 1,
        ..world::config(NODE_A, 0)
    };
    let mut bench = Bench::configured(Program::TaskIngress, config);
    for port in 1..=2 * PORTS {
        let request = ip(ONE, CLIENT, Body::Udp(port, 53)).sent();
        let seen = bench.run(&request).packet;
        let sport = u16::from_be_bytes([seen[34], seen[35]]);
        let reply = ip(CLIENT, NODE_A, Body::Udp(53, sport)).sent();
        let underlay = Program::UnderlayIngress.text();
        bench.fixture.run(underlay, &reply).unwrap();
        bench.run(&request); // after a reply it is established
    }
    bench.send_as(VNI, OTHER);
    for port in 1..=PORTS / 10 {
        let request = ip(OTHER, CLIENT, Body::Udp(port, 53)).sent();
        assert_eq!(bench.run(&request).drops, [], "{port}");
    }
}

#[test]
fn the_flows_of_a_client_beyond_its_quota_stay_evictable_in_a_full_table() {
    let config = Config {
        flows: FlowLayout::seeded(FlowLayout::sets_for(512), 0),
        flows_per_client: QUOTA,
        ..world::config(NODE_A, 0)
    };
    let mut bench = Bench::configured(Program::TaskIngress, config);
    world::table(&mut bench.fixture, 7, &[1]).unwrap();
    let exchange = |bench: &mut Bench, client, port| {
        let request = ip(client, VIP, Body::Udp(port, TARGET)).sent();
        bench.send_as(VNI, client);
        let seen = bench.run(&request).packet;
        let sport = u16::from_be_bytes([seen[34], seen[35]]);
        bench.send_as(VNI, TWO);
        bench.run(&ip(TWO, client, Body::Udp(TARGET, sport)).sent());
        // The flow has lasted long enough to be a stream.
        let key = ip(client, VIP, Body::Udp(port, TARGET))
            .tuple()
            .forward_key(VNI);
        let mut flow = bench.fixture.flow(names::VIP_UNCONFIRMED, &key).unwrap();
        flow.reply_acked = 0;
        bench
            .fixture
            .put_flow(names::VIP_UNCONFIRMED, flow)
            .unwrap();
        bench.send_as(VNI, client);
        bench.run(&request); // after a reply it is established
    };
    let established = |bench: &mut Bench| bench.fixture.flows(names::VIP_FLOWS).unwrap().len();
    let capacity = config.flows.established(Kind::Vip);
    for port in (1..).take(capacity + 10) {
        exchange(&mut bench, ONE, port);
    }
    assert_eq!(established(&mut bench), capacity);
    // Another client has a quota of its own.
    for port in 1..=10 {
        exchange(&mut bench, OTHER, port);
    }
    assert_eq!(established(&mut bench), capacity + QUOTA as usize);
}

/// The least recently used flow is evicted. While a flood uses almost all flows again and again, that
/// must not be the newest one.
#[test]
fn new_connections_get_replies_while_a_flood_uses_almost_all_entries() {
    const CONNECTIONS: u16 = 4_000;
    const BETWEEN_TWO: usize = 50;
    let config = Config {
        flows: FlowLayout::seeded(20_480, 0),
        ..world::config(NODE_A, 0)
    };
    let mut bench = Bench::configured(Program::TaskIngress, config);
    world::table(&mut bench.fixture, 7, &[1]).unwrap();
    let flows = u16::try_from(config.flows.slots(Kind::Vip) - 768).unwrap();
    let mut ports = (1..=flows).cycle();
    let mut flood = |bench: &mut Bench, datagrams| {
        for port in ports.by_ref().take(datagrams) {
            let datagram = ip(ONE, VIP, Body::Udp(port, TARGET));
            pass_from(bench, datagram);
        }
    };
    flood(&mut bench, flows.into());
    let is_lost = |sport: &u16| {
        flood(&mut bench, BETWEEN_TWO);
        let seen = pass_from(&mut bench, ip(OTHER, VIP, Body::Tcp(*sport, TARGET, SYN)));
        let sport = u16::from_be_bytes([seen[34], seen[35]]);
        let reply = ip(TWO, OTHER, Body::Tcp(TARGET, sport, SYN | ACK));
        pass_from(&mut bench, reply)[26..30] != VIP
    };
    assert_eq!((1..=CONNECTIONS).filter(is_lost).count(), 0);
}

/// The packet as it leaves the program. Does not read the counters, which takes a hundred times as
/// long.
fn pass_from(bench: &mut Bench, packet: Ip) -> Vec<u8> {
    bench.send_as(VNI, packet.src);
    let program = Program::TaskIngress.text();
    bench
        .fixture
        .pass(program, &packet.sent())
        .expect("the program runs")
        .1
}
