//! The flow cache of the tc programs: a packet gets from it what the slow path would give it, and
//! is still checked, tracked and counted.

use std::io::Write as _;
use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};
use swarm_abi::maps::{
    FLOW_CONTINUED, FLOW_FIN_FORWARD, FLOW_REPLIED, Flow, FlowKey, INGRESS_FORWARD_VNI,
    INGRESS_VNI, LocalAddressKey, LocalAddressValue, PublishedKey, names,
};
use swarm_abi::verdict::{DropReason, Program, Verdict};
use swarm_abi::{Addr, lb};
use swarm_testkit::connection::{Connection, DEADLINE, at, listen};
use swarm_testkit::wait;
use swarm_tests_bpf::cluster::Cluster;
use swarm_tests_bpf::golden::{Bench, pin_to_one_cpu, while_the_clock_stands};
use swarm_tests_bpf::packet::{ACK, Body, FIN, Ip, SYN, ip, too_long};
use swarm_tests_bpf::world::{
    self, CLIENT, FAR_INGRESS, NODE_A, NODE_B, PUBLISHED, TARGET, TWO_INGRESS, UNDERLAY,
};

use crate::filtering::bans::bans;

const OPEN: u8 = FLOW_REPLIED | FLOW_CONTINUED;

/// A client's segment for which the hash selects the local backend (0) or the remote one (1).
fn segment(backend: u64, flags: u8) -> Ip {
    (40_000..50_000)
        .map(|sport| ip(CLIENT, NODE_A, Body::Tcp(sport, PUBLISHED, flags)))
        .find(|packet| lb::maglev_slot(packet.tuple().hash_published()) % 2 == backend)
        .unwrap()
}

fn at_target(packet: Ip, port: u16, flags: u8) -> Ip {
    let sport = u16::from_be(packet.tuple().sport_be);
    packet
        .to(TWO_INGRESS)
        .with(Body::Tcp(sport, port, flags))
        .routed()
}

fn key(packet: &Ip) -> FlowKey {
    packet.tuple().forward_key(INGRESS_FORWARD_VNI)
}

/// Makes the flow of this packet an established one that leads to `to`.
fn establish(bench: &mut Bench, packet: &Ip, to: &Ip) {
    bench.know(names::PORT_FLOWS, key(packet), INGRESS_VNI, to, Addr::NONE);
    change(bench, packet, |flow| flow.state = OPEN);
}

/// Changes a conntrack entry as the programs do: without raising the generation.
fn change(bench: &mut Bench, packet: &Ip, how: impl FnOnce(&mut Flow)) -> Flow {
    let mut flow = bench.fixture.flow(names::PORT_FLOWS, &key(packet)).unwrap();
    how(&mut flow);
    bench.fixture.put_flow(names::PORT_FLOWS, flow).unwrap();
    flow
}

/// Runs a packet after `first`, while the slow path would leave it to the host.
fn from_the_cache(bench: &mut Bench, first: &Ip, next: &Ip) -> Vec<u8> {
    let mut sent = Vec::new();
    while_the_clock_stands(|| {
        world::add_address(&mut bench.fixture, NODE_A, UNDERLAY).unwrap();
        bench.run(&first.sent());
        let addresses = bench
            .fixture
            .map_quietly::<LocalAddressKey, LocalAddressValue>(names::LOCAL_ADDRESSES);
        let addr = Addr::v4(NODE_A);
        addresses
            .unwrap()
            .remove(&LocalAddressKey { addr })
            .unwrap();
        let outcome = bench.run(&next.sent());
        sent = outcome.packet;
        outcome.verdicts != [(Program::UnderlayIngress, Verdict::Pass)]
    });
    world::add_address(&mut bench.fixture, NODE_A, UNDERLAY).unwrap();
    sent
}

#[test]
fn a_cached_flow_gets_the_headers_of_the_slow_path_for_its_own_length() {
    let mut bench = Bench::on_one_cpu(Program::UnderlayIngress);
    let near = segment(0, ACK);
    establish(&mut bench, &near, &at_target(near, TARGET, ACK));
    let longer = |packet| Ip {
        payload: 1001,
        ttl: 9,
        ..packet
    };
    let sent = from_the_cache(&mut bench, &near, &longer(near));
    assert_eq!(sent, at_target(longer(near), TARGET, ACK).delivered());

    let far = segment(1, ACK);
    let sent = from_the_cache(&mut bench, &far, &longer(far));
    let expected = longer(far).encapsulated(INGRESS_FORWARD_VNI, NODE_A, NODE_B, FAR_INGRESS);
    assert_eq!(sent[12..], expected[12..]);
}

#[test]
fn a_cached_flow_is_checked_for_length_and_ttl_and_allow_list() {
    let mut bench = Bench::on_one_cpu(Program::UnderlayIngress);
    let (near, far) = (segment(0, ACK), segment(1, ACK));
    establish(&mut bench, &near, &at_target(near, TARGET, ACK));
    bench.run(&near.sent());
    let expiring = Ip { ttl: 1, ..near };
    bench.drops("TTL 1", &expiring.sent(), DropReason::TtlExpired);

    bench.run(&segment(1, SYN).sent());
    let large = Ip {
        payload: 1451 - 40,
        ..far
    };
    let expected = too_long(&large, 1450);
    bench.sends("too long", &large.sent(), Verdict::FragNeeded, &expected);

    bench.run(&near.sent());
    let port = PublishedKey {
        port_be: PUBLISHED.to_be(),
        proto: 6,
        pad: 0,
    };
    bench.fixture.allow(port, &[(NODE_B, 32)]).unwrap();
    bench.drops("no longer allowed", &near.sent(), DropReason::NotAllowed);
}

#[test]
fn a_cached_flow_follows_and_updates_its_conntrack_entry() {
    let mut bench = Bench::on_one_cpu(Program::UnderlayIngress);
    let near = segment(0, ACK);
    establish(&mut bench, &near, &at_target(near, TARGET, ACK));
    bench.run(&near.sent());
    change(&mut bench, &near, |flow| flow.to.dport_be = 81_u16.to_be());
    let expected = at_target(near, 81, ACK).delivered();
    bench.sends("changed", &near.sent(), Verdict::PublishedLocal, &expected);

    establish(&mut bench, &near, &at_target(near, TARGET, ACK));
    let last = segment(0, FIN | ACK);
    let sent = from_the_cache(&mut bench, &near, &last);
    assert_eq!(sent, at_target(last, TARGET, FIN | ACK).delivered());
    let flow = change(&mut bench, &near, |_| {});
    assert_eq!(flow.state, OPEN | FLOW_FIN_FORWARD);
}

/// Waits until the programs' clock gives the cached routes a new stamp.
fn stay_quiet() {
    let now = || Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC_COARSE).unwrap());
    let stamp = || now().as_nanos() >> 27;
    let first = stamp();
    wait::until_true("the next stamp", DEADLINE, || stamp() != first).unwrap();
}

#[test]
fn a_quiet_connection_notices_a_ban_and_the_removal_of_its_flow() {
    let mut bench = Bench::on_one_cpu(Program::UnderlayIngress);
    let near = segment(0, ACK);
    let [former, new] = [81, TARGET].map(|port| at_target(near, port, ACK));
    establish(&mut bench, &near, &former);
    assert_eq!(from_the_cache(&mut bench, &near, &near), former.delivered());
    bench.run(&near.sent());
    bench.fixture.remove_flows(names::PORT_FLOWS).unwrap();
    stay_quiet();
    bench.sends(
        "removed",
        &near.sent(),
        Verdict::PublishedLocal,
        &new.delivered(),
    );
    bench.fixture.ban(&bans("192.0.2.3")).unwrap();
    stay_quiet();
    bench.drops("banned", &near.sent(), DropReason::Banned);
}

/// Each rule selects only the addresses and ports with which the slow path looks the route up.
#[test]
fn the_next_segment_of_a_quiet_connection_follows_a_changed_route() {
    pin_to_one_cpu();
    let mut cluster = Cluster::new("q").unwrap();
    world::publish(&mut cluster.node_a, 9, &[3]).unwrap();
    let Cluster {
        a,
        client,
        one,
        two,
        far,
        node_a,
        ..
    } = &cluster;
    let without_route = || {
        let mut drops = node_a.drops().unwrap().into_iter();
        drops.find(|it| it.0 == DropReason::NoRoute).unwrap().1
    };
    let outbound = format!("from {} sport 4000 dport {TARGET}", at(world::ONE, 0).ip());
    let reply = format!("from 192.0.2.1 sport {PUBLISHED} dport 4001");
    let listeners = [client, two, far].map(|server| listen(server, TARGET).unwrap());
    for (port, from, to, server, rule, is_reply) in [
        (4000, one, at(CLIENT, TARGET), 0, &*outbound, false),
        (4001, client, at(NODE_A, PUBLISHED), 1, &reply, true),
        (4002, one, at(world::FAR, TARGET), 2, "dport 4789", false),
        (4003, one, at(world::FAR, TARGET), 2, "dport 4789", true),
    ] {
        let set = |verb: &str| {
            let words = format!("rule {verb} {rule} prohibit");
            a.ip(&words.split(' ').collect::<Vec<_>>()).unwrap();
        };
        let mut connection = Connection::open(from, port, to, &listeners[server]).unwrap();
        stay_quiet();
        connection.check(1).unwrap();
        set("add");
        stay_quiet();
        let before = without_route();
        let (sender, receiver) = if is_reply {
            (&mut connection.server, &connection.client)
        } else {
            (&mut connection.client, &connection.server)
        };
        sender.write_all(b"?").unwrap();
        let end = Instant::now() + DEADLINE;
        while without_route() == before {
            assert!(Instant::now() < end, "{port}: nothing is dropped");
        }
        receiver.set_nonblocking(true).unwrap();
        assert!(receiver.peek(&mut [0]).is_err(), "{port}");
        set("del");
    }
}
