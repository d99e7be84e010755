//! Packets of encrypted networks, between the programs and the tunnels.

use swarm_abi::Addr;
use swarm_abi::maps::{
    ENCRYPTED, NIC_WIREGUARD, NicKey, NicValue, PEER_ENCRYPTED, PEER_NO_CLEARTEXT, PeerKey,
    PeerValue, names,
};
use swarm_abi::verdict::{DropReason, Program, Verdict};
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{Body, Ip, ip};
use swarm_tests_bpf::world::{Attachment, FAR, NODE_B, ONE, VNI, add_local, endpoint};

/// An encrypted network with the addresses of [`VNI`].
const SECRET: u32 = VNI | ENCRYPTED;
/// The interface of the bench.
const LOOPBACK: u32 = 1;

/// A bench whose node has [`ONE`] on the encrypted network, and the other node [`FAR`].
fn bench(program: Program) -> Bench {
    let mut bench = Bench::new(program);
    let one = Attachment {
        vni: SECRET,
        addr: ONE,
        ifindex: LOOPBACK,
        flags: 0,
    };
    add_local(&mut bench.fixture, one).expect("room in the maps");
    let far = swarm_abi::maps::EndpointValue {
        node: Addr::v4(NODE_B),
        mac: swarm_abi::mac::of(FAR),
        ..Default::default()
    };
    let key = endpoint(SECRET, FAR);
    let put = bench.fixture.put(names::ENDPOINTS, key, far);
    put.expect("room in the map");
    bench
}

#[test]
fn packets_of_an_encrypted_network_leave_through_a_tunnel_or_not_at_all() {
    let mut bench = bench(Program::TaskIngress);
    let packet = ip(ONE, FAR, Body::Udp(1, 2)).sent();
    bench.drops("no tunnel yet", &packet, DropReason::NoTunnel);
    set_peer(&mut bench, 0, LOOPBACK);
    for _ in 0..2 {
        let outcome = bench.run(&packet);
        let expected = [(Program::TaskIngress, Verdict::Encapsulate)];
        assert_eq!(outcome.verdicts, expected);
    }
}

fn set_peer(bench: &mut Bench, flags: u32, secure_ifindex: u32) {
    let key = PeerKey {
        node: Addr::v4(NODE_B),
    };
    let peer = PeerValue {
        flags,
        secure_ifindex,
    };
    bench.fixture.put(names::PEERS, key, peer).unwrap();
}

#[test]
fn no_network_reaches_a_node_across_a_public_network_without_its_tunnel() {
    let mut bench = Bench::new(Program::TaskIngress);
    let packet = ip(ONE, FAR, Body::Udp(1, 2)).sent();
    let sent = [(Program::TaskIngress, Verdict::Encapsulate)];
    assert_eq!(bench.run(&packet).verdicts, sent);

    set_peer(&mut bench, PEER_ENCRYPTED, 0);
    bench.drops("no tunnel yet", &packet, DropReason::NoTunnel);
    set_peer(&mut bench, PEER_ENCRYPTED, LOOPBACK);
    assert_eq!(bench.run(&packet).verdicts, sent);
}

#[test]
fn clear_text_is_refused_on_an_encrypted_network_and_from_across_a_public_one() {
    let mut bench = bench(Program::UnderlayIngress);
    let request: Ip = ip(FAR, ONE, Body::Udp(1, 2));
    let (secret, open) = (request.tunnelled(SECRET, ONE), request.tunnelled(VNI, ONE));
    let public = PEER_ENCRYPTED | PEER_NO_CLEARTEXT;

    for (peer, flags, packet, is_taken) in [
        (0, 0, &open, true),
        (0, 0, &secret, false),
        (0, NIC_WIREGUARD, &open, true),
        (0, NIC_WIREGUARD, &secret, true),
        (PEER_ENCRYPTED, 0, &open, true),
        (public, 0, &open, false),
        (public, NIC_WIREGUARD, &open, true),
    ] {
        let nic = NicValue {
            mtu: 1500,
            flags,
            ..NicValue::default()
        };
        let key = NicKey { ifindex: LOOPBACK };
        bench.fixture.put(names::NICS, key, nic).unwrap();
        set_peer(&mut bench, peer, LOOPBACK);

        if is_taken {
            let expected = [(Program::UnderlayIngress, Verdict::DeliverLocal)];
            assert_eq!(bench.run(packet).verdicts, expected, "{peer} {flags}");
        } else {
            bench.drops("clear text", packet, DropReason::Cleartext);
        }
    }
}
