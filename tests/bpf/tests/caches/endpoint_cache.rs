//! The per-CPU caches of the programs, `paths_out` and `paths_in`: a cached lookup gives what the
//! maps give, and is not used after the maps have changed.
#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests: a failure ends the test"
)]

use swarm_abi::endpoint_cache::{PathIn, PathOut, Stamp};
use swarm_abi::maps::{
    EndpointKey, EndpointValue, InterfaceKey, InterfaceValue, PeerKey, PeerValue, names,
};
use swarm_abi::verdict::{DropReason, Program, Verdict};
use swarm_abi::{Addr, mac};
use swarm_tests_bpf::golden::{Bench, while_the_clock_stands};
use swarm_tests_bpf::packet::{ACK, Body, Ip, SYN, ip};
use swarm_tests_bpf::world::{self, CLIENT, FAR, NODE_A, NODE_B, ONE, TWO, VNI, endpoint};

/// A node that is in no map: a packet sent to it proves that the cache was used.
const FORGED: [u8; 4] = [192, 0, 2, 99];

/// With SYN, so that the flow cache does not take it first.
fn to_far() -> Ip {
    ip(ONE, FAR, Body::Tcp(1000, 80, SYN | ACK))
}

fn from_far() -> Ip {
    ip(FAR, TWO, Body::Tcp(80, 1000, SYN | ACK))
}

fn index_out() -> u32 {
    PathOut::index(1, Addr::v4(ONE), Addr::v4(FAR))
}

fn index_in() -> u32 {
    PathIn::index(VNI, Addr::v4(FAR), Addr::v4(TWO))
}

fn cached_out(bench: &Bench) -> PathOut {
    bench
        .fixture
        .on_each_cpu(names::PATHS_OUT, index_out())
        .unwrap()[0]
}

fn cached_in(bench: &Bench) -> PathIn {
    bench
        .fixture
        .on_each_cpu(names::PATHS_IN, index_in())
        .unwrap()[0]
}

fn send(bench: &mut Bench, name: &str) {
    let expected = to_far().encapsulated(VNI, NODE_A, NODE_B, FAR);
    bench.sends(name, &to_far().sent(), Verdict::Encapsulate, &expected);
}

fn arrive(bench: &mut Bench, name: &str) {
    let packet = from_far().tunnelled(VNI, TWO);
    bench.sends(
        name,
        &packet,
        Verdict::DeliverLocal,
        &from_far().delivered(),
    );
}

#[test]
fn a_lookup_for_a_remote_destination_is_cached() {
    let mut bench = Bench::on_one_cpu(Program::TaskIngress);
    send(&mut bench, "first");
    let path = cached_out(&bench);
    let expected = PathOut {
        stamp: path.stamp,
        src: Addr::v4(ONE),
        dst: Addr::v4(FAR),
        ifindex: 1,
        vni: VNI,
        node: Addr::v4(NODE_B),
        mac: mac::of(FAR),
        has_policy: 0,
        parties: [world::ONE_PARTY, world::BACKEND_PARTY],
    };
    assert_eq!(path, expected);
    send(&mut bench, "second");
    let spoofed = to_far().from(TWO).sent();
    bench.drops("another source", &spoofed, DropReason::SourceSpoofed);
}

#[test]
fn a_cached_remote_destination_is_used() {
    let mut bench = Bench::on_one_cpu(Program::TaskIngress);
    let expected = to_far().encapsulated(VNI, NODE_A, FORGED, FAR);
    while_the_clock_stands(|| {
        send(&mut bench, "from the maps");
        let forged = PathOut {
            node: Addr::v4(FORGED),
            ..cached_out(&bench)
        };
        let name = names::PATHS_OUT;
        bench
            .fixture
            .set_on_each_cpu(name, index_out(), forged)
            .unwrap();
        let outcome = bench.run(&to_far().sent());
        let stands = cached_out(&bench).stamp == forged.stamp;
        assert!(
            !stands || outcome.packet[14..] == expected[14..],
            "the cache was not used"
        );
        stands
    });
}

#[test]
fn a_lookup_for_a_packet_from_a_peer_is_cached() {
    let mut bench = Bench::on_one_cpu(Program::UnderlayIngress);
    arrive(&mut bench, "first");
    let path = cached_in(&bench);
    let expected = PathIn {
        stamp: path.stamp,
        node: Addr::v4(NODE_B),
        src: Addr::v4(FAR),
        dst: Addr::v4(TWO),
        vni: VNI,
        endpoint: EndpointValue {
            ifindex: 42,
            mac: mac::of(TWO),
            party: world::BACKEND_PARTY,
            ..EndpointValue::default()
        },
        ifindex: 1,
        party: world::BACKEND_PARTY,
        ..PathIn::default()
    };
    assert_eq!(path, expected);
    arrive(&mut bench, "second");
    let unknown_peer = from_far().encapsulated(VNI, CLIENT, NODE_A, TWO);
    bench.drops(
        "an unknown peer to the same task",
        &unknown_peer,
        DropReason::UnknownPeer,
    );
    let forged = from_far().from(ONE).tunnelled(VNI, TWO);
    bench.drops(
        "another source to the same task",
        &forged,
        DropReason::ForeignSource,
    );
}

#[test]
fn a_cached_local_destination_is_used() {
    let mut bench = Bench::on_one_cpu(Program::UnderlayIngress);
    while_the_clock_stands(|| {
        arrive(&mut bench, "from the maps");
        let mut forged = cached_in(&bench);
        forged.endpoint.mac = [6; 6];
        let name = names::PATHS_IN;
        bench
            .fixture
            .set_on_each_cpu(name, index_in(), forged)
            .unwrap();
        let outcome = bench.run(&from_far().tunnelled(VNI, TWO));
        let stands = cached_in(&bench).stamp == forged.stamp;
        assert!(
            !stands || outcome.packet[..6] == [6; 6],
            "the cache was not used"
        );
        stands
    });
}

#[test]
fn a_new_generation_invalidates_the_caches() {
    let mut sender = Bench::on_one_cpu(Program::TaskIngress);
    send(&mut sender, "known");
    let removed = InterfaceKey::v4(1);
    sender
        .fixture
        .map::<InterfaceKey, InterfaceValue>(names::INTERFACES)
        .unwrap()
        .remove(&removed)
        .unwrap();
    let packet = to_far().sent();
    sender.drops(
        "the sender's veth is gone",
        &packet,
        DropReason::UnknownInterface,
    );

    let mut receiver = Bench::on_one_cpu(Program::UnderlayIngress);
    arrive(&mut receiver, "known");
    let packet = from_far().tunnelled(VNI, TWO);
    receiver
        .fixture
        .map::<EndpointKey, EndpointValue>(names::ENDPOINTS)
        .unwrap()
        .remove(&endpoint(VNI, TWO))
        .unwrap();
    receiver.drops("the endpoint is gone", &packet, DropReason::UnknownVni);

    let mut receiver = Bench::on_one_cpu(Program::UnderlayIngress);
    arrive(&mut receiver, "known");
    receiver
        .fixture
        .map::<PeerKey, PeerValue>(names::PEERS)
        .unwrap()
        .remove(&PeerKey {
            node: Addr::v4(NODE_B),
        })
        .unwrap();
    receiver.drops("the peer is gone", &packet, DropReason::UnknownPeer);
}

#[test]
fn a_tick_of_the_slow_clock_invalidates_the_caches() {
    let earlier = |stamp: Stamp| Stamp {
        moment: stamp.moment - 1,
        ..stamp
    };
    let mut sender = Bench::on_one_cpu(Program::TaskIngress);
    send(&mut sender, "known");
    let known = cached_out(&sender);
    let old = PathOut {
        stamp: earlier(known.stamp),
        node: Addr::v4(FORGED),
        ..known
    };
    sender
        .fixture
        .set_on_each_cpu(names::PATHS_OUT, index_out(), old)
        .unwrap();
    send(&mut sender, "from the maps again");
    assert_eq!(cached_out(&sender).node, Addr::v4(NODE_B));

    let mut receiver = Bench::on_one_cpu(Program::UnderlayIngress);
    arrive(&mut receiver, "known");
    let mut old = cached_in(&receiver);
    old.stamp = earlier(old.stamp);
    old.endpoint.mac = [6; 6];
    receiver
        .fixture
        .set_on_each_cpu(names::PATHS_IN, index_in(), old)
        .unwrap();
    arrive(&mut receiver, "from the maps again");
    assert_eq!(cached_in(&receiver).endpoint.mac, mac::of(TWO));
}
