//! UDP flows of a stopping task, on every route that translates packets: in both families, with the
//! task on the client's node and on the other.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use swarm_abi::Addr;
use swarm_abi::maps::{DSR, ENDPOINT_DRAINING, ENDPOINT_STOPPING, names};
use swarm_abi::verdict::Program;
use swarm_ebpf::maps::{EJECTIONS, tables};
use swarm_fake_kernel::kernel::{self, Socket};
use swarm_tests_packets::cluster::{Cluster, Event, Fate, Party, TASKS};
use swarm_tests_packets::dual_stack::DualStack;
use swarm_tests_packets::ipv6;
use swarm_tests_packets::maps::Maps as _;
use swarm_tests_packets::packet::{Body, ip};
use swarm_tests_packets::received::{Tuple, has_right_checksums};
use swarm_tests_packets::world::{CLIENT, NODE_A, ONE, PUBLISHED, VIP};

const QUIC: u16 = 443;
const STOPPING: u32 = ENDPOINT_DRAINING | ENDPOINT_STOPPING;

/// A client's flow to the task `old`. The tasks are indexes in [`TASKS`].
struct Session {
    cluster: Cluster,
    client: Party,
    request: Tuple,
    port: u16,
    old: usize,
    new: usize,
}

/// Runs a test for each route to a port of the tasks.
fn on_each_route(port: u16, test: impl Fn(&mut Session)) {
    for (client, src, (dst, dport), flags) in [
        (Party::Outside(CLIENT), CLIENT, (NODE_A, PUBLISHED), 0),
        (Party::Outside(CLIENT), CLIENT, (NODE_A, PUBLISHED), DSR),
        (Party::Task(0), ONE, (VIP, port), 0),
        (Party::Task(0), ONE, (NODE_A, PUBLISHED), 0),
    ] {
        for (is_v6, old, new) in [(false, 1, 2), (false, 2, 1), (true, 1, 2), (true, 2, 1)] {
            let request = Tuple {
                is_v6,
                ..Tuple::of(&ip(src, dst, Body::Udp(5000, dport)))
            };
            let mut session = Session {
                cluster: cluster(port, flags),
                client,
                request,
                port,
                old,
                new,
            };
            session.select(old);
            session.sockets(kernel::open);
            test(&mut session);
        }
    }
}

fn cluster(target: u16, flags: u32) -> Cluster {
    let mut cluster = Cluster::new(|config| config);
    let setup = DualStack {
        has_failover: true,
        ..DualStack::default()
    };
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        setup.fill(index, node).unwrap();
        for (key, mut port) in node.enter(|| tables::PUBLISHED.entries()) {
            (port.target_port_be, port.flags) = (target.to_be(), flags);
            node.put(names::PUBLISHED, key, port).unwrap();
        }
    }
    cluster
}

impl Session {
    fn select(&mut self, task: usize) {
        let number = u32::try_from(task).unwrap();
        self.cluster.set_backends(7, &[number]);
        self.cluster.set_backends(9, &[number + 2]);
    }

    /// Opens or closes the old task's sockets for all clients.
    fn sockets(&mut self, change: fn(Socket)) {
        for any in [
            IpAddr::from(Ipv4Addr::UNSPECIFIED),
            Ipv6Addr::UNSPECIFIED.into(),
        ] {
            self.socket(change, any, None);
        }
    }

    fn socket(&mut self, change: fn(Socket), own: IpAddr, peer: Option<(IpAddr, u16)>) {
        let (local, peer) = ((own, self.port).into(), peer.map(Into::into));
        for &(.., ifindex) in TASKS[self.old].attachments {
            let socket = Socket {
                proto: 17,
                netns: Some(ifindex),
                local,
                peer,
            };
            self.cluster.nodes[TASKS[self.old].node].enter(|| change(socket));
        }
    }

    /// Gives new flows to the new task, and these flags to the old one.
    fn replace(&mut self, flags: u32) {
        self.select(self.new);
        for node in &mut self.cluster.nodes {
            for (key, mut endpoint) in node.enter(|| tables::ENDPOINTS.entries()) {
                let mut own = TASKS[self.old].attachments.iter();
                if own.any(|it| {
                    it.0 == key.vni && [key.addr, endpoint.other].contains(&Addr::v4(it.1))
                }) {
                    endpoint.flags |= flags;
                    node.put(names::ENDPOINTS, key, endpoint).unwrap();
                }
            }
        }
    }

    fn send(&mut self, from: Party, tuple: Tuple) -> Option<(Party, Tuple)> {
        let mut bytes = ip(tuple.src, tuple.dst, Body::Udp(tuple.sport, tuple.dport)).bytes();
        if tuple.is_v6 {
            bytes = ipv6::from_ipv4(&bytes);
        }
        arrival(self.cluster.send_as(from, &bytes, tuple.is_v6))
    }

    /// Sends a datagram that this task must get, and returns what it sees.
    #[track_caller]
    fn reach(&mut self, task: usize) -> Tuple {
        let arrived = self.send(self.client, self.request);
        assert_eq!(
            arrived.map(|it| it.0),
            Some(Party::Task(task)),
            "{:?}",
            self.request
        );
        arrived.unwrap().1
    }

    #[track_caller]
    fn reply(&mut self, task: usize, seen: Tuple) {
        let arrived = self.send(Party::Task(task), seen.reversed());
        assert_eq!(arrived, Some((self.client, self.request.reversed())));
    }

    #[track_caller]
    fn exchange(&mut self, task: usize) -> Tuple {
        let seen = self.reach(task);
        self.reply(task, seen);
        seen
    }
}

fn arrival(fate: Fate) -> Option<(Party, Tuple)> {
    let Fate::Arrived(at, frame) = fate else {
        return None;
    };
    assert!(has_right_checksums(&frame));
    Some((at, Tuple::seen(&frame)?))
}

#[test]
fn a_two_way_flow_stays_while_the_socket_is_open_and_then_moves_without_loss() {
    on_each_route(QUIC, |it| {
        let seen = it.exchange(it.old);
        it.replace(STOPPING);
        // Often enough for the flow cache, whose clock stands still.
        for _ in 0..4 {
            assert_eq!(it.exchange(it.old), seen);
        }
        it.sockets(kernel::close);
        let moved = it.exchange(it.new);
        it.reply(it.old, seen);
        it.sockets(kernel::open);
        assert_eq!(it.exchange(it.new), moved);
        assert!(it.cluster.nodes[0].enter(|| EJECTIONS.entries().is_empty()));
    });
}

#[test]
fn a_connected_socket_keeps_its_own_flow_only() {
    on_each_route(QUIC, |it| {
        it.exchange(it.old);
        it.request.sport += 1;
        let seen = it.exchange(it.old);
        let [own, peer] = [seen.dst, seen.src].map(|addr| {
            IpAddr::from(if seen.is_v6 {
                ipv6::addr(addr)
            } else {
                Addr::v4(addr)
            })
        });
        it.socket(kernel::open, own, Some((peer, seen.sport)));
        it.replace(STOPPING);
        it.sockets(kernel::close);
        assert_eq!(it.exchange(it.old), seen);
        it.request.sport -= 1;
        it.exchange(it.new);
    });
}

#[test]
fn one_way_flows_dns_and_the_flows_of_an_unhealthy_task_move_at_once() {
    for (port, is_replied, flags) in [
        (QUIC, false, STOPPING),
        (53, true, STOPPING),
        (QUIC, true, ENDPOINT_DRAINING),
    ] {
        on_each_route(port, |it| {
            let seen = it.reach(it.old);
            if is_replied {
                it.reply(it.old, seen);
            }
            it.replace(flags);
            it.exchange(it.new);
        });
    }
}

#[test]
fn all_datagrams_that_were_in_flight_reach_the_new_task_as_one_flow() {
    on_each_route(QUIC, |it| {
        if TASKS[it.old].node == 0 {
            return;
        }
        it.exchange(it.old);
        it.replace(STOPPING);
        it.sockets(kernel::close);
        it.cluster.events = Some(Vec::new());
        let seen = it.reach(it.new);
        let Some(Event::Packet(_, returned, _)) = it.cluster.events.take().unwrap().pop() else {
            panic!("no datagram has come back");
        };
        for _ in 0..40 {
            let fate = it
                .cluster
                .enter(0, Program::UnderlayIngress, returned.clone());
            assert_eq!(
                arrival(fate),
                Some((Party::Task(it.new), seen)),
                "{:?}",
                it.request
            );
            it.reply(it.new, seen);
        }
        assert_eq!(it.exchange(it.new), seen);
    });
}
