//! Replies that GRO has coalesced, on the ingress node.

use swarm_abi::config::Config;
use swarm_abi::hdr::ENCAP_LEN;
use swarm_abi::maps::INGRESS_RETURN_VNI;
use swarm_abi::verdict::Program;
use swarm_fake_kernel::{Frame, kernel::Redirect};
use swarm_tests_packets::cluster::{Cluster, Fate, Party};
use swarm_tests_packets::packet::{ACK, Body, ip};
use swarm_tests_packets::world::{CLIENT, NODE_A, PUBLISHED, UNDERLAY};

const VETH: u32 = 90;
const DEVICE: u32 = 91;

#[test]
fn a_coalesced_reply_bypasses_the_hosts_stack_and_only_a_checked_one_returns() {
    let mut cluster = Cluster::new(|config| Config {
        decap_veth_ifindex: VETH,
        decap_device_ifindex: DEVICE,
        ..config
    });
    let reply = ip(NODE_A, CLIENT, Body::Tcp(PUBLISHED, 6000, ACK));
    let mut bytes = reply.tunnelled(INGRESS_RETURN_VNI, CLIENT);
    bytes[..6].copy_from_slice(&Frame::RECEIVER);
    let frame = Frame {
        gso_size: 1000,
        ..Frame::new(bytes.clone(), UNDERLAY)
    };
    let checked = cluster.nodes[0].run(Program::UnderlayIngress, frame);
    assert_eq!(checked.redirect, Some(Redirect::Peer(VETH)));

    let [checked, unchecked] = [checked.bytes, bytes].map(|bytes| {
        let decapsulated = Frame::new(bytes[ENCAP_LEN..].to_vec(), DEVICE);
        cluster.enter(0, Program::UnderlayIngress, decapsulated)
    });
    assert!(
        matches!(checked, Fate::Arrived(Party::Outside(CLIENT), frame) if frame[14..] == reply.bytes())
    );
    assert_eq!(unchecked, Fate::Dropped);
}
