//! Packets of encrypted networks, between the programs and the tunnels.

use swarm_abi::Addr;
use swarm_abi::maps::{ENCRYPTED, NIC_WIREGUARD, NicKey, NicValue, PeerKey, PeerValue, names};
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
    let node = Addr::v4(NODE_B);
    let peer = PeerValue {
        secure_ifindex: LOOPBACK,
        flags: 0,
    };
    bench
        .fixture
        .put(names::PEERS, PeerKey { node }, peer)
        .unwrap();
    for _ in 0..2 {
        let outcome = bench.run(&packet);
        let expected = [(Program::TaskIngress, Verdict::Encapsulate)];
        assert_eq!(outcome.verdicts, expected);
    }
}

#[test]
fn what_was_encrypted_and_what_was_not_do_not_mix() {
    let mut bench = bench(Program::UnderlayIngress);
    let request: Ip = ip(FAR, ONE, Body::Udp(1, 2));
    let (secret, open) = (request.tunnelled(SECRET, ONE), request.tunnelled(VNI, ONE));
    for (flags, taken, refused) in [(0, &open, &secret), (NIC_WIREGUARD, &secret, &open)] {
        let nic = NicValue {
            mtu: 1500,
            flags,
            ..NicValue::default()
        };
        let key = NicKey { ifindex: LOOPBACK };
        bench.fixture.put(names::NICS, key, nic).unwrap();
        bench.drops("the other kind", refused, DropReason::Cleartext);
        let outcome = bench.run(taken);
        let expected = [(Program::UnderlayIngress, Verdict::DeliverLocal)];
        assert_eq!(outcome.verdicts, expected, "{flags}");
    }
}
