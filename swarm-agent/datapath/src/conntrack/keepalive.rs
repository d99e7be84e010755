//! Builds and sends the keepalives of `half_open`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::libc;
use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrLike,
    SockaddrStorage, sendto, socket,
};
use swarm_abi::hdr::{Ipv4Hdr, eth, icmp, icmpv6, ipproto, ipv4, tcp};
use swarm_abi::{Addr, csum, mac};

/// A keepalive to send: to a client whose backend is gone, or to one end of a closing connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Keepalive {
    pub(super) client: SocketAddr,
    /// What it is connected to: a VIP or its backend, or a published port of this node.
    pub(super) server: SocketAddr,
    /// `None` for an external client.
    pub(super) veth: Option<Veth>,
    /// Whether the programs no longer resolve the address of `server`. The client then gets a
    /// request from that address first, in case it has forgotten the MAC address.
    pub(super) is_server_gone: bool,
}

/// The way to a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Veth {
    /// The host's end.
    pub(super) ifindex: u32,
    /// The MAC address of the task's end.
    pub(super) mac: [u8; 6],
}

/// Sends all keepalives. Returns the last error, such as that of an interface that has gone
/// meanwhile.
pub(crate) fn send(keepalives: &[Keepalive]) -> io::Result<()> {
    if keepalives.is_empty() {
        return Ok(());
    }
    let open = |family, protocol: Option<SockProtocol>| {
        socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)
    };
    let [ipv4, ipv6] =
        [AddressFamily::Inet, AddressFamily::Inet6].map(|it| open(it, Some(SockProtocol::Raw)));
    let inside = open(AddressFamily::Packet, None)?;
    let send_one = |keepalive: &Keepalive| {
        let Some(veth) = keepalive.veth else {
            let outside = if keepalive.client.is_ipv4() {
                &ipv4
            } else {
                &ipv6
            };
            let outside = outside.as_ref().map_err(|error| *error)?.as_raw_fd();
            let to = SockaddrStorage::from(SocketAddr::new(keepalive.client.ip(), 0));
            sendto(outside, &keepalive.packet(), &to, MsgFlags::empty())?;
            return Ok(());
        };
        let mut frames = keepalive.frames(veth.mac);
        frames.try_for_each(|frame| send_frame(&inside, veth.ifindex, &frame))
    };
    let mut last = Ok(());
    for keepalive in keepalives {
        last = send_one(keepalive).and(last);
    }
    last
}

impl Keepalive {
    /// The IP packet. Its sequence number is zero, which is almost never inside of a window.
    fn packet(&self) -> Vec<u8> {
        let mut segment = [0; tcp::LEN];
        segment[..2].copy_from_slice(&self.server.port().to_be_bytes());
        segment[2..4].copy_from_slice(&self.client.port().to_be_bytes());
        segment[12] = 5 << 4; // header length in words
        segment[13] = tcp::ACK;
        self.in_ip(ipproto::TCP, &mut segment, tcp::CSUM_OFFSET)
    }

    /// Fills in the checksum of a short payload, and puts the IP header before it.
    fn in_ip(&self, proto: u8, payload: &mut [u8], csum_offset: usize) -> Vec<u8> {
        let octets = |end: SocketAddr| match end.ip() {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        let ends = [octets(self.server), octets(self.client)].concat();
        let length = u8::try_from(payload.len()).unwrap_or(u8::MAX);
        let sum = csum::checksum(&[&ends[..], &[0, proto, 0, length], payload].concat());
        payload[csum_offset..csum_offset + 2].copy_from_slice(&sum.to_ne_bytes());
        if let (IpAddr::V4(from), IpAddr::V4(to)) = (self.server.ip(), self.client.ip()) {
            let total = u16::try_from(ipv4::LEN + payload.len()).unwrap_or(u16::MAX);
            let header = Ipv4Hdr::new(from.octets(), to.octets(), proto, total);
            return [&header.bytes()[..], payload].concat();
        }
        let header = [6 << 4, 0, 0, 0, 0, length, proto, icmpv6::NEIGHBOUR_HOPS];
        [&header[..], &ends, payload].concat()
    }

    /// The server's request for the client's MAC address (RFC 826, RFC 4861 section 4.3).
    fn request(&self, own: [u8; 6]) -> (u16, Vec<u8>) {
        const ETHERNET_IPV4_REQUEST: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 1];
        const SOLICITATION: [u8; 8] = [icmpv6::NEIGHBOUR_SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
        const SOURCE_OPTION: [u8; 2] = [1, 1];
        let [from, to] = [self.server, self.client].map(|end| Addr::from(end.ip()));
        if to.is_v4() {
            let (from, to) = (from.v4_octets(), to.v4_octets());
            return (
                eth::ARP_BE,
                [&ETHERNET_IPV4_REQUEST[..], &own, &from, &[0; 6], &to].concat(),
            );
        }
        let mut message = [&SOLICITATION[..], &to.octets(), &SOURCE_OPTION, &own].concat();
        (
            eth::IPV6_BE,
            self.in_ip(ipproto::ICMPV6, &mut message, icmp::CSUM_OFFSET),
        )
    }

    /// What a task with this MAC address gets.
    fn frames(&self, to: [u8; 6]) -> impl Iterator<Item = Vec<u8>> {
        let own = mac::of_addr(&self.server.ip().into());
        let family = if self.client.is_ipv4() {
            eth::IPV4_BE
        } else {
            eth::IPV6_BE
        };
        let request = self.is_server_gone.then(|| self.request(own));
        let packets = request.into_iter().chain([(family, self.packet())]);
        packets
            .map(move |(kind_be, packet)| [&to[..], &own, &kind_be.to_ne_bytes(), &packet].concat())
    }
}

fn send_frame(socket: &OwnedFd, ifindex: u32, frame: &[u8]) -> io::Result<()> {
    let address = libc::sockaddr_ll {
        sll_family: u16::try_from(libc::AF_PACKET).map_err(io::Error::other)?,
        sll_protocol: eth::IPV4_BE,
        sll_ifindex: i32::try_from(ifindex).map_err(io::Error::other)?,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 6,
        sll_addr: [0; 8],
    };
    let length = libc::socklen_t::try_from(size_of_val(&address)).map_err(io::Error::other)?;
    #[expect(
        unsafe_code,
        reason = "nix reads such addresses but does not make them"
    )]
    // SAFETY: `address` is of the kind that its first field names, and as long as said.
    let to = unsafe { LinkAddr::from_raw((&raw const address).cast(), Some(length)) };
    let to = to.ok_or_else(|| io::Error::other("invalid link-layer socket address"))?;
    sendto(socket.as_raw_fd(), frame, &to, MsgFlags::empty())?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_segment_is_correct_but_for_its_numbers() {
        for (client, server, ends, lengths) in [
            ("10.0.1.3:4000", "10.0.1.2:80", 12..20, [42, 54]),
            ("[fd00::3]:4000", "[fd00::2]:80", 8..40, [86, 74]),
        ] {
            let keepalive = Keepalive {
                client: client.parse().unwrap(),
                server: server.parse().unwrap(),
                veth: None,
                is_server_gone: true,
            };
            let packet = keepalive.packet();
            let pseudo = [&packet[ends.clone()], &[0, 6, 0, 20], &packet[ends.end..]].concat();
            assert_eq!(csum::checksum(&pseudo), 0);
            assert!(keepalive.client.is_ipv6() || csum::checksum(&packet[..20]) == 0);
            assert!(keepalive.frames([2; 6]).map(|it| it.len()).eq(lengths));
        }
    }
}
