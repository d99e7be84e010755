//! Aborted connections, and the reset for a connection without a flow.

use std::net::Ipv4Addr;

use swarm_abi::mac;
use swarm_abi::verdict::Program;
use swarm_fake_kernel::{Frame, kernel};
use swarm_tests_packets::cluster::{Fate, Party, TASKS};
use swarm_tests_packets::dual_stack::DualStack;
use swarm_tests_packets::packet::{ACK, Body, FIN, RST, SYN, ethernet, ip};
use swarm_tests_packets::world::{CLIENT, GATEWAY, ONE};

use crate::{CAPACITY, FORWARDED, INBOUND, NEXT, OUTBOUND, Path, established, small_cluster};

/// Paths, and whether their end outside is the one that replies.
const PATHS: [(Path, bool); 3] = [(OUTBOUND, true), (INBOUND, false), (FORWARDED, false)];
const BUSY: u16 = CAPACITY / 16;

#[test]
fn a_tasks_reset_behind_unacknowledged_data_closes_its_flow() {
    for (path, is_server_outside) in PATHS {
        let cluster = &mut small_cluster();
        let aborted = path.connect(cluster, 1).unwrap();
        assert!(aborted.carries(cluster, !is_server_outside, RST | ACK, NEXT + 1_000_000));
        assert_eq!(
            [0, 1].map(|node| established(cluster, node)),
            [0, 0],
            "{path:?}"
        );
    }
}

#[test]
fn a_servers_resets_reach_a_client_that_has_written_after_its_fin() {
    for (path, _) in PATHS {
        let cluster = &mut small_cluster();
        let closed = path.connect(cluster, 1).unwrap();
        assert!(closed.gets(cluster, FIN | ACK) && closed.sends(cluster, FIN | ACK));
        assert!(
            (0..2).all(|_| closed.carries(cluster, true, RST, NEXT)),
            "{path:?}"
        );
    }
}

#[test]
fn connections_that_are_aborted_from_outside_do_not_fill_the_table() {
    for (path, is_reply) in PATHS {
        let cluster = &mut small_cluster();
        for port in 1..2 * CAPACITY {
            let aborted = path.connect(cluster, port).unwrap();
            assert!(aborted.carries(cluster, is_reply, RST | ACK, NEXT + 100));
        }
        assert!(
            (0..2).all(|node| established(cluster, node) < BUSY.into()),
            "{path:?}"
        );
    }
}

#[test]
fn a_connection_in_a_busy_table_outlasts_resets_that_its_task_does_not_accept() {
    for (path, is_reply) in PATHS {
        let cluster = &mut small_cluster();
        let pool = path.pool(cluster, 1..1 + 2 * BUSY);
        let before = [0, 1].map(|node| established(cluster, node));
        // The task ignores the first, and sends a challenge ACK for the others.
        assert!(pool[0].carries(cluster, is_reply, RST, NEXT + 100_000));
        for ahead in [100, 200] {
            assert!(pool[1].carries(cluster, is_reply, RST, NEXT + ahead));
        }
        assert!(pool[1].carries(cluster, !is_reply, ACK, NEXT));
        assert_eq!(
            [0, 1].map(|node| established(cluster, node)),
            before,
            "{path:?}"
        );

        assert!(pool[0].carries(cluster, is_reply, RST, NEXT));
        assert_eq!(
            established(cluster, 0),
            before[0] - 1,
            "an exact one after a doubtful one"
        );
    }
}

#[test]
fn a_segment_without_a_flow_is_reset_unless_its_connection_may_go_on() {
    const FLAGS_AT: usize = 14 + 20 + 13;
    const ROUTER: [u8; 4] = [10, 0, 1, 99];
    let (cluster, ifindex) = (&mut small_cluster(), TASKS[0].attachments[0].2);
    let setup = DualStack {
        has_failover: true,
        ..DualStack::default()
    };
    setup.fill(0, &mut cluster.nodes[0]).unwrap();
    for (netns, local, peer) in [
        (Some(ifindex), (Ipv4Addr::UNSPECIFIED, 50_051).into(), None),
        (None, (CLIENT, 22).into(), Some((ONE, 40_000).into())),
    ] {
        let socket = kernel::Socket {
            proto: 6,
            netns,
            local,
            peer,
        };
        cluster.nodes[0].enter(|| kernel::open(socket));
    }
    for (name, next_hop, sport, dport, flags, is_reset) in [
        ("outbound", GATEWAY, 40_000, 443, ACK, true),
        ("to a high port", GATEWAY, 40_000, 50_051, ACK, true),
        ("from a low port", GATEWAY, 2_000, 443, ACK, true),
        ("a reset", GATEWAY, 40_000, 443, RST, false),
        ("the reply to a SYN", GATEWAY, 40_000, 443, SYN | ACK, false),
        ("a listener's reply", GATEWAY, 50_051, 40_000, ACK, false),
        (
            "a stopping server's reply",
            GATEWAY,
            8_000,
            40_000,
            ACK,
            false,
        ),
        (
            "for a router that restarts",
            ROUTER,
            40_000,
            443,
            ACK,
            false,
        ),
        (
            "for an address that the host had",
            GATEWAY,
            40_000,
            22,
            ACK,
            false,
        ),
    ] {
        let segment = ip(ONE, CLIENT, Body::Tcp(sport, dport, flags)).bytes();
        let frame = ethernet(mac::of(next_hop), mac::of(ONE), 0x0800, &segment);
        let reply = match cluster.enter(0, Program::TaskIngress, Frame::new(frame, ifindex)) {
            Fate::Arrived(at, frame) => Some((at, frame[FLAGS_AT])),
            Fate::Dropped => None,
        };
        assert_eq!(reply, is_reset.then_some((Party::Task(0), RST)), "{name}");
    }
}
