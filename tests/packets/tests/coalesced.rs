//! Replies that GRO has coalesced, and bursts of datagrams, on the node that decapsulates them.

use swarm_abi::config::Config;
use swarm_abi::hdr::ENCAP_LEN;
use swarm_abi::maps::INGRESS_RETURN_VNI;
use swarm_abi::verdict::Program;
use swarm_fake_kernel::{Frame, kernel::Redirect};
use swarm_tests_packets::cluster::{Cluster, Fate, Party};
use swarm_tests_packets::packet::{ACK, Body, Ip, ip};
use swarm_tests_packets::world::{CLIENT, FAR, NODE_A, NODE_B, ONE, PUBLISHED, UNDERLAY, VNI};

const VETH: u32 = 90;
const DEVICE: u32 = 91;

fn cluster() -> Cluster {
    let mut cluster = Cluster::new(|config| Config {
        decap_veth_ifindex: VETH,
        decap_device_ifindex: DEVICE,
        ..config
    });
    cluster.set_time_ns(5_000_000_000);
    cluster
}

fn from_peer(packet: &Ip, vni: u32, gso_size: u32) -> Frame {
    let mut bytes = packet.tunnelled(vni, packet.dst);
    bytes[..6].copy_from_slice(&Frame::RECEIVER);
    Frame {
        gso_size,
        ..Frame::new(bytes, UNDERLAY)
    }
}

#[test]
fn a_gso_packet_bypasses_the_hosts_stack_and_only_a_checked_one_returns() {
    let reply = ip(NODE_A, CLIENT, Body::Tcp(PUBLISHED, 6000, ACK));
    let burst = ip(FAR, ONE, Body::Udp(6000, 443));
    for (packet, vni, receiver) in [
        (reply, INGRESS_RETURN_VNI, Party::Outside(CLIENT)),
        (burst, VNI, Party::Task(0)),
    ] {
        let mut cluster = cluster();
        let frame = from_peer(&packet, vni, 1000);
        let checked = cluster.nodes[0].run(Program::UnderlayIngress, frame.clone());
        assert_eq!(checked.redirect, Some(Redirect::Peer(VETH)));

        let [checked, unchecked] = [checked.bytes, frame.bytes].map(|bytes| {
            let decapsulated = Frame {
                tunnel: Some((vni, NODE_B.into())),
                ..Frame::new(bytes[ENCAP_LEN..].to_vec(), DEVICE)
            };
            cluster.enter(0, Program::UnderlayIngress, decapsulated)
        });
        let Fate::Arrived(party, frame) = checked else {
            panic!("{checked:?}");
        };
        assert_eq!((party, &frame[14..]), (receiver, &packet.bytes()[..]));
        assert_eq!(unchecked, Fate::Dropped);
    }
}

#[test]
fn single_datagrams_follow_a_burst_for_a_moment_and_bulk_tcp_never_does() {
    let mut cluster = cluster();
    let mut is_diverted = |ms: u64, body, gso_size| {
        cluster.set_time_ns((5000 + ms) * 1_000_000);
        let frame = from_peer(&ip(FAR, ONE, body), VNI, gso_size);
        let outcome = cluster.nodes[0].run(Program::UnderlayIngress, frame);
        outcome.redirect == Some(Redirect::Peer(VETH))
    };
    let datagram = Body::Udp(6000, 443);

    assert!(!is_diverted(0, datagram, 0));
    assert!(is_diverted(1, datagram, 1000));
    assert!(is_diverted(2, datagram, 0));
    assert!(!is_diverted(2, Body::Tcp(6000, 443, ACK), 1000));
    assert!(!is_diverted(30, datagram, 0));
}
