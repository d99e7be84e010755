//! Sends many probes at once, and finds out which of them have passed.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    net::{Ipv6Addr, SocketAddr, TcpListener, UdpSocket},
    sync::atomic::{AtomicU32, Ordering},
};

use socket2::{Domain, Protocol, Socket, Type};
use swarm_testkit::{netns::Netns, wait};
use swarm_tests_netns::CONVERGE_TIMEOUT;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Tcp,
    Udp,
    Ping,
}

/// The sockets of all servers, and the numbers of the datagrams that they have got.
#[derive(Default)]
pub(super) struct Servers {
    listeners: Vec<TcpListener>,
    receivers: Vec<UdpSocket>,
    arrived: RefCell<BTreeSet<u32>>,
}

impl Servers {
    /// Serves a port of both families and both protocols.
    pub(super) fn open(&mut self, netns: &Netns, port: u16) {
        let at = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
        let open = || Ok((TcpListener::bind(at)?, UdpSocket::bind(at)?));
        let (listener, receiver) = netns.run(open).unwrap();
        listener.set_nonblocking(true).unwrap();
        receiver.set_nonblocking(true).unwrap();
        self.listeners.push(listener);
        self.receivers.push(receiver);
    }

    fn drain(&self) {
        for listener in &self.listeners {
            while listener.accept().is_ok() {}
        }
        let mut number = [0; 4];
        for receiver in &self.receivers {
            while receiver.recv(&mut number).is_ok() {
                self.arrived.borrow_mut().insert(u32::from_be_bytes(number));
            }
        }
    }
}

/// A connection, a datagram or an echo request. A datagram has passed when it has arrived, whatever
/// would become of a reply.
pub(super) struct Probe {
    socket: Socket,
    kind: Kind,
    number: u32,
    is_v6: bool,
}

impl Probe {
    /// Sends it from the namespace of the calling thread.
    pub(super) fn start(kind: Kind, to: SocketAddr) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let (style, protocol) = match kind {
            Kind::Tcp => (Type::STREAM, Protocol::TCP),
            Kind::Udp => (Type::DGRAM, Protocol::UDP),
            Kind::Ping if to.is_ipv6() => (Type::DGRAM, Protocol::ICMPV6),
            Kind::Ping => (Type::DGRAM, Protocol::ICMPV4),
        };
        let socket = Socket::new(Domain::for_address(to), style, Some(protocol)).unwrap();
        socket.set_nonblocking(true).unwrap();
        drop(socket.connect(&to.into())); // in progress, or it does not pass
        let probe = Self {
            socket,
            kind,
            number: NEXT.fetch_add(1, Ordering::Relaxed),
            is_v6: to.is_ipv6(),
        };
        probe.send();
        probe
    }

    /// The kernel repeats a SYN itself.
    fn send(&self) {
        let request = [if self.is_v6 { 128 } else { 8 }, 0, 0, 0, 0, 0, 0, 1];
        match self.kind {
            Kind::Tcp => {}
            Kind::Udp => drop(self.socket.send(&self.number.to_be_bytes())),
            Kind::Ping => drop(self.socket.send(&request)),
        }
    }

    pub(super) fn has_passed(&self, servers: &Servers) -> bool {
        match self.kind {
            Kind::Tcp => self.socket.peer_addr().is_ok(),
            Kind::Udp => servers.arrived.borrow().contains(&self.number),
            Kind::Ping => self.socket.peek_sender().is_ok(),
        }
    }
}

/// Waits until these probes have passed, or until the deadline.
pub(super) fn settle<'a>(probes: impl Iterator<Item = &'a Probe>, servers: &Servers) {
    let probes: Vec<_> = probes.collect();
    let all_passed = || {
        servers.drain();
        let pending = probes.iter().filter(|it| !it.has_passed(servers));
        pending.inspect(|it| it.send()).count() == 0
    };
    drop(wait::until_true("the probes", CONVERGE_TIMEOUT, all_passed)); // the caller names the others
}
