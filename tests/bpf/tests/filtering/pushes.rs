//! A published port sends nothing more to a client that it no longer admits.

use std::net::UdpSocket;

use swarm_abi::maps::{DSR, PublishedKey, PublishedValue, names};
use swarm_abi::verdict::DropReason;
use swarm_testkit::connection::{DEADLINE, at};
use swarm_testkit::wait;
use swarm_tests_bpf::cluster::Cluster;
use swarm_tests_bpf::fixture::Fixture;
use swarm_tests_bpf::netns::Netns;
use swarm_tests_bpf::world::{NODE_A, NODE_B, PUBLISHED, TARGET};

use super::bans::bans;

const PORT: PublishedKey = PublishedKey {
    port_be: PUBLISHED.to_be(),
    proto: 17,
    pad: 0,
};

fn socket(netns: &Netns, port: u16) -> UdpSocket {
    let socket = netns.run(|| Ok(UdpSocket::bind(at([0; 4], port))?));
    let socket = socket.unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket
}

fn dropped(node: &Fixture, reason: DropReason) -> u64 {
    let drops = node.drops().unwrap();
    drops.iter().find(|it| it.0 == reason).unwrap().1
}

/// Subscribes a client at a node's address, and shuts it out on a node for one push.
fn check(
    server: &UdpSocket,
    (client, dialled): (&Netns, [u8; 4]),
    node: &mut Fixture,
    reason: DropReason,
) {
    let (client, mut buffer) = (socket(client, 0), [0]);
    client.send_to(b"?", at(dialled, PUBLISHED)).unwrap();
    let (_, subscriber) = server.recv_from(&mut buffer).unwrap();
    let mut arrives = |number| {
        server.send_to(&[number], subscriber).unwrap();
        let received = client.recv(&mut buffer).map(|_| buffer).ok();
        assert_eq!(
            received,
            Some([number]),
            "{client:?}, {dialled:?}, {reason:?}"
        );
    };
    (1..5).for_each(&mut arrives);
    let before = dropped(node, reason);
    if reason == DropReason::Banned {
        node.ban(&bans("192.0.2.3")).unwrap();
    } else {
        node.allow(PORT, &[]).unwrap();
    }
    server.send_to(&[5], subscriber).unwrap();
    let name = format!("{reason:?} for a push from {dialled:?}");
    wait::until_true(&name, DEADLINE, || dropped(node, reason) > before).unwrap();
    node.ban(&[]).unwrap();
    node.allow(PORT, &[([0; 4], 0)]).unwrap();
    arrives(6);
}

/// The task is on node b. Node a has XDP, which leaves the drop to tc.
#[test]
fn a_ban_and_an_allow_list_on_either_node_stop_what_a_server_pushes() {
    let Cluster {
        client,
        one,
        far,
        node_a,
        node_b,
        ..
    } = &mut crate::xdp::cluster("pu");
    let server = socket(far, TARGET);
    for reason in [DropReason::Banned, DropReason::NotAllowed] {
        check(&server, (client, NODE_A), node_a, reason);
        check(&server, (client, NODE_A), node_b, reason);
        check(&server, (client, NODE_B), node_b, reason);
    }
    check(&server, (one, NODE_A), node_a, DropReason::NotAllowed);
    check(&server, (one, NODE_B), node_b, DropReason::NotAllowed);

    let port: PublishedValue = node_a.map(names::PUBLISHED).unwrap().get(&PORT, 0).unwrap();
    let flags = port.flags | DSR;
    (node_a.put(names::PUBLISHED, PORT, PublishedValue { flags, ..port })).unwrap();
    check(&server, (client, NODE_A), node_b, DropReason::Banned);
}
