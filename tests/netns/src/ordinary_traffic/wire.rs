//! Sends packets from network namespaces, and finds where they arrive. The namespaces' own TCP and
//! UDP never see them.

use std::{
    io::{ErrorKind, Read as _},
    net::{Ipv4Addr, SocketAddrV4, UdpSocket},
    os::fd::AsFd as _,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use nix::{
    libc,
    poll::{PollFd, PollFlags, PollTimeout, poll},
};
use socket2::{Domain, SockRef, Socket, Type};
use swarm_testkit::netns::{Netns, run};

use super::packet::{self, Transport};

/// The addresses of all clients and servers outside (RFC 2544). One namespace stands for them.
pub(super) const OUTSIDE_SUBNET: &str = "198.18.0.0/16";
/// So many packets fit into every queue on their way.
pub(super) const BATCH: usize = 128;

pub(super) fn outside_address(number: u16) -> Ipv4Addr {
    let [high, low] = (number + 1).to_be_bytes();
    Ipv4Addr::new(198, 18, high, low)
}

fn is_outside(address: SocketAddrV4) -> bool {
    matches!(address.ip().octets(), [198, 18, ..])
}

/// A conversation as its client or its server sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct View {
    /// The index of the namespace.
    pub(super) end: usize,
    pub(super) local: SocketAddrV4,
    pub(super) remote: SocketAddrV4,
}

#[derive(Debug)]
struct End {
    sender: Socket,
    receiver: Socket,
    /// The source address of its route to the outside.
    address: Ipv4Addr,
}

impl End {
    fn open(netns: &Netns) -> Result<Self> {
        const ETH_P_IP: u16 = 0x0800;
        run(netns.command("nft").arg(format!(
            "add table ip mute; \
             add chain ip mute in {{ type filter hook prerouting priority -500; }}; \
             add rule ip mute in ip saddr {OUTSIDE_SUBNET} drop; \
             add rule ip mute in ip daddr {OUTSIDE_SUBNET} drop"
        )))?;
        netns.run(|| {
            let protocol = i32::from(ETH_P_IP.to_be()).into();
            let receiver = Socket::new(Domain::PACKET, Type::DGRAM.nonblocking(), Some(protocol))?;
            receiver.set_recv_buffer_size(4 << 20)?;
            let routed = UdpSocket::bind("0.0.0.0:0")?;
            routed.connect((outside_address(0), 1))?;
            let source = SockRef::from(&routed).local_addr()?.as_socket_ipv4();
            Ok(Self {
                sender: Socket::new(Domain::IPV4, Type::RAW, Some(libc::IPPROTO_RAW.into()))?,
                receiver,
                address: *source.context("no IPv4 address")?.ip(),
            })
        })
    }
}

#[derive(Debug)]
pub(super) struct Wire {
    ends: Vec<End>,
    next_tag: u32,
}

impl Wire {
    pub(super) fn between(namespaces: &[Netns]) -> Result<Self> {
        let ends = namespaces.iter().map(End::open).collect::<Result<_>>()?;
        Ok(Self { ends, next_tag: 1 })
    }

    pub(super) fn address(&self, end: usize) -> Ipv4Addr {
        self.ends[end].address
    }

    /// Sends up to [`BATCH`] packets. Returns the receiver's view of each, unless it is lost.
    pub(super) fn exchange(
        &mut self,
        packets: &[(View, Transport)],
        timeout: Duration,
    ) -> Result<Vec<Option<View>>> {
        let first_tag = self.next_tag;
        for (from, transport) in packets {
            let bytes = packet::build(from.local, from.remote, *transport, self.next_tag);
            let sent = self.ends[from.end]
                .sender
                .send_to(&bytes, &from.remote.into());
            sent.with_context(|| format!("cannot send from {from:?}"))?;
            self.next_tag += 1;
        }
        let (mut arrivals, deadline) = (vec![None; packets.len()], Instant::now() + timeout);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            for end in 0..self.ends.len() {
                self.receive(end, first_tag, &mut arrivals)?;
            }
            if left.is_zero() || arrivals.iter().all(Option::is_some) {
                return Ok(arrivals);
            }
            let sockets = self.ends.iter().map(|end| end.receiver.as_fd());
            let mut sockets: Vec<_> = sockets
                .map(|it| PollFd::new(it, PollFlags::POLLIN))
                .collect();
            poll(&mut sockets, PollTimeout::try_from(left)?)?;
        }
    }

    fn receive(&self, end: usize, first_tag: u32, arrivals: &mut [Option<View>]) -> Result<()> {
        let (mut socket, mut bytes) = (&self.ends[end].receiver, [0; 128]);
        loop {
            let length = match socket.read(&mut bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                length => length?,
            };
            if let Some((remote, local, tag)) = packet::parse(&bytes[..length])
                && (is_outside(remote) || is_outside(local))
                && let Some(arrival) = arrivals.get_mut(tag.wrapping_sub(first_tag) as usize)
            {
                *arrival = Some(View { end, local, remote });
            }
        }
    }
}
