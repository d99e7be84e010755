//! Ends half-open connections, whose backend is gone without having closed them.
//!
//! A backend that exits closes its connections. One whose host has lost power or its network does
//! not, and a client that waits for a response sends nothing that could be rejected. So each client
//! gets a keepalive: a segment from the address it is connected to, with a sequence number outside
//! its window. Its stack replies with the right numbers (RFC 9293, section 3.10.7.4). By then the
//! connection has no conntrack entry or no endpoint, so the receiver of that reply resets it.
//!
//! The same segment checks a connection that seems to be closing before its entry expires, because
//! an off-path sender can spoof a FIN or RST. If the connection is alive, the reply passes the
//! programs and refreshes the entry.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddrV4;
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::libc;
use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, SockaddrLike,
    sendto, socket,
};
use swarm_common::conntrack::timeout::Expiry;
use swarm_common::flow::FlowEntry;
use swarm_common::hdr::{Ipv4Hdr, eth, ipv4, tcp};
use swarm_common::maps::{
    EndpointKey, FLOW_FIN_REPLY, FLOW_FORWARD, INGRESS_FORWARD_VNI, INGRESS_VNI, SocketLbRecord,
};
use swarm_common::{Addr, csum, mac};
use swarm_core::datapath::{DesiredMaps, has_lost_backend};

/// A keepalive to send: to a client whose backend is gone, or to one end of a closing connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Keepalive {
    client: SocketAddrV4,
    /// What it is connected to: a VIP or its backend, or a published port of this node.
    server: SocketAddrV4,
    /// The host's end of the task's veth; `None` for an external client.
    ifindex: Option<u32>,
    /// Whether the programs no longer answer ARP for `server`. The client then gets a request from
    /// that address first, in case it has forgotten the MAC address.
    needs_arp: bool,
}

/// The keepalive for a socket that is connected to a backend that was removed.
pub(crate) fn for_socket(socket: &SocketLbRecord, maps: &DesiredMaps) -> Option<Keepalive> {
    let state = &socket.state;
    Some(Keepalive {
        ifindex: Some(has_lost_backend(socket, maps)?),
        client: SocketAddrV4::new(state.client.to_ipv4()?, socket.port),
        server: SocketAddrV4::new(state.backend.to_ipv4()?, u16::from_be(state.port_be)),
        needs_arp: true,
    })
}

/// The keepalive for the client of an established flow whose backend was removed, if the client is
/// on this node or connected to it.
pub(crate) fn for_lost_backend(
    gone: &BTreeSet<EndpointKey>,
    half: &FlowEntry,
    maps: &DesiredMaps,
) -> Option<Keepalive> {
    let FlowEntry { key, value } = half;
    // A client that has closed its own side still waits for the response.
    if key.proto != swarm_common::hdr::ipproto::TCP
        || key.direction != FLOW_FORWARD
        || value.state & FLOW_FIN_REPLY != 0
    {
        return None;
    }
    let is_gone = |vni: u32, addr: Addr| gone.contains(&EndpointKey { vni, addr });
    let elsewhere = mac::address(value.mac).map(Addr::v4);
    if !is_gone(value.vni, value.dst)
        && !elsewhere.is_some_and(|backend| is_gone(INGRESS_VNI, backend))
    {
        return None;
    }
    let end =
        |addr: Addr, port_be: u16| Some(SocketAddrV4::new(addr.to_ipv4()?, u16::from_be(port_be)));
    let ifindex = if key.vni == INGRESS_FORWARD_VNI {
        let is_own = maps.local_addresses.keys().any(|own| own.addr == key.dst);
        is_own.then_some(None)? // the ingress node sends the keepalive
    } else {
        let client = EndpointKey {
            vni: key.vni,
            addr: key.src,
        };
        Some(maps.endpoints.get(&client)?.ifindex)
    };
    Some(Keepalive {
        client: end(key.src, key.sport_be)?,
        server: end(key.dst, key.dport_be)?,
        ifindex,
        needs_arp: false,
    })
}

/// The keepalive for this node's end of a closing connection whose entry is about to expire.
pub(crate) fn for_closing(
    expiry: Expiry,
    half: &FlowEntry,
    maps: &DesiredMaps,
) -> Option<Keepalive> {
    let FlowEntry { key, value } = half;
    if key.direction != FLOW_FORWARD || !expiry.needs_probe(value, key.proto) {
        return None;
    }
    let end =
        |addr: Addr, port_be: u16| Some(SocketAddrV4::new(addr.to_ipv4()?, u16::from_be(port_be)));
    let of_this_node = |vni, addr| {
        let endpoint = maps.endpoints.get(&EndpointKey { vni, addr });
        endpoint.filter(|endpoint| endpoint.node.is_none())
    };
    if let Some(client) = of_this_node(key.vni, key.src) {
        return Some(Keepalive {
            client: end(key.src, key.sport_be)?,
            server: end(key.dst, key.dport_be)?,
            ifindex: Some(client.ifindex),
            needs_arp: false,
        });
    }
    let task = of_this_node(value.vni, value.dst)?;
    Some(Keepalive {
        client: end(value.dst, value.dport_be)?,
        server: end(value.src, value.sport_be)?,
        ifindex: Some(task.ifindex),
        needs_arp: false,
    })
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
    let outside = open(AddressFamily::Inet, Some(SockProtocol::Raw))?;
    let inside = open(AddressFamily::Packet, None)?;
    let send_one = |keepalive: &Keepalive| {
        let packet = keepalive.packet();
        match keepalive.ifindex {
            None => {
                let to = SockaddrIn::from(keepalive.client);
                sendto(outside.as_raw_fd(), &packet, &to, MsgFlags::empty())?;
                Ok(())
            }
            Some(ifindex) => {
                if keepalive.needs_arp {
                    let request = keepalive.frame(eth::ARP_BE, &keepalive.arp_request());
                    send_frame(&inside, ifindex, &request)?;
                }
                send_frame(&inside, ifindex, &keepalive.frame(eth::IPV4_BE, &packet))
            }
        }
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
        const LEN: usize = ipv4::LEN + tcp::LEN;
        let (from, to) = (self.server.ip().octets(), self.client.ip().octets());
        let mut segment = [0; tcp::LEN];
        segment[..2].copy_from_slice(&self.server.port().to_be_bytes());
        segment[2..4].copy_from_slice(&self.client.port().to_be_bytes());
        segment[12] = 5 << 4; // header length in words
        segment[13] = tcp::ACK;
        let length = [0, swarm_common::hdr::ipproto::TCP, 0, 20];
        let pseudo = [&from[..], &to, &length, &segment].concat();
        let sum = csum::checksum(&pseudo);
        segment[tcp::CSUM_OFFSET..tcp::CSUM_OFFSET + 2].copy_from_slice(&sum.to_ne_bytes());
        #[expect(clippy::cast_possible_truncation, reason = "forty bytes")]
        let header = Ipv4Hdr::new(from, to, swarm_common::hdr::ipproto::TCP, LEN as u16);
        [&header.bytes()[..], &segment].concat()
    }

    /// The server's request for the client's MAC address (RFC 826).
    fn arp_request(&self) -> Vec<u8> {
        const ETHERNET_IPV4_REQUEST: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 1];
        let (from, to) = (self.server.ip().octets(), self.client.ip().octets());
        [
            &ETHERNET_IPV4_REQUEST[..],
            &mac::of(from),
            &from,
            &[0; 6],
            &to,
        ]
        .concat()
    }

    /// The packet as it reaches a task.
    fn frame(&self, ether_type_be: u16, packet: &[u8]) -> Vec<u8> {
        let [to, from] = [self.client, self.server].map(|end| mac::of(end.ip().octets()));
        [&to[..], &from, &ether_type_be.to_ne_bytes(), packet].concat()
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
    use swarm_common::maps::{
        EndpointValue, FLOW_REPLIED, FlowKey, FlowValue, INGRESS_RETURN_VNI, LocalAddressKey,
        LocalAddressValue,
    };

    use super::*;

    const VNI: u32 = 4097;
    const CLIENT: [u8; 4] = [10, 0, 1, 3];
    const VIP: [u8; 4] = [10, 0, 1, 2];
    const BACKEND: [u8; 4] = [10, 0, 1, 4];
    const NODE: [u8; 4] = [192, 0, 2, 1];
    const OUTSIDE: [u8; 4] = [192, 0, 2, 3];

    fn flow(vni: u32, src: [u8; 4], dst: [u8; 4], to: (u32, [u8; 4])) -> FlowEntry {
        FlowEntry {
            key: FlowKey {
                vni,
                src: Addr::v4(src),
                dst: Addr::v4(dst),
                sport_be: 4000_u16.to_be(),
                dport_be: 80_u16.to_be(),
                proto: swarm_common::hdr::ipproto::TCP,
                ..FlowKey::default()
            },
            value: FlowValue {
                vni: to.0,
                dst: Addr::v4(to.1),
                state: FLOW_REPLIED,
                ..FlowValue::default()
            },
        }
    }

    #[test]
    fn clients_of_a_lost_backend_get_a_keepalive_from_their_ingress_node() {
        let endpoint = |vni, addr| EndpointKey {
            vni,
            addr: Addr::v4(addr),
        };
        let gone = BTreeSet::from([endpoint(VNI, BACKEND), endpoint(INGRESS_VNI, BACKEND)]);
        let mut maps = DesiredMaps::default();
        let here = EndpointValue {
            ifindex: 7,
            ..EndpointValue::default()
        };
        maps.endpoints.insert(endpoint(VNI, CLIENT), here);
        let addr = Addr::v4(NODE);
        let own = LocalAddressKey { addr };
        maps.local_addresses
            .insert(own, LocalAddressValue::default());

        let to_vip = flow(VNI, CLIENT, VIP, (VNI, BACKEND));
        let mut closing = to_vip;
        closing.value.state |= FLOW_FIN_REPLY;
        let mut datagrams = to_vip;
        datagrams.key.proto = swarm_common::hdr::ipproto::UDP;
        let mut forwarded = flow(
            INGRESS_FORWARD_VNI,
            OUTSIDE,
            NODE,
            (INGRESS_RETURN_VNI, NODE),
        );
        forwarded.value.mac = mac::of(BACKEND);
        for (name, half, expected) in [
            ("a task", to_vip, Some(Some(7))),
            ("its replies", to_vip.reversed(), None),
            ("already closing", closing, None),
            ("udp", datagrams, None),
            (
                "to another backend",
                flow(VNI, CLIENT, VIP, (VNI, VIP)),
                None,
            ),
            (
                "a task that is gone",
                flow(VNI, BACKEND, VIP, (VNI, BACKEND)),
                None,
            ),
            ("a client outside", forwarded, Some(None)),
            (
                "a client of another node",
                flow(
                    INGRESS_FORWARD_VNI,
                    OUTSIDE,
                    OUTSIDE,
                    (INGRESS_VNI, BACKEND),
                ),
                None,
            ),
        ] {
            let found = for_lost_backend(&gone, &half, &maps);
            let ifindex = found.map(|keepalive| keepalive.ifindex);
            assert_eq!(ifindex, expected, "{name}");
        }
    }

    #[test]
    fn the_local_end_of_a_closing_connection_gets_a_keepalive() {
        let expiry = Expiry {
            now_s: 1000,
            connection_s: 86_400,
        };
        let here = |addr| {
            let key = EndpointKey {
                vni: VNI,
                addr: Addr::v4(addr),
            };
            let value = EndpointValue {
                ifindex: 7,
                ..EndpointValue::default()
            };
            DesiredMaps {
                endpoints: [(key, value)].into(),
                ..DesiredMaps::default()
            }
        };
        let mut closing = flow(VNI, CLIENT, VIP, (VNI, BACKEND));
        closing.value.seen_s = 1000 - 250;
        closing.value.src = Addr::v4(CLIENT);
        let mut probed = |state, maps| {
            closing.value.state = state;
            let found = for_closing(expiry, &closing, &maps);
            found.map(|keepalive| {
                (
                    keepalive.client.ip().octets(),
                    keepalive.server.ip().octets(),
                )
            })
        };
        let half = FLOW_REPLIED | FLOW_FIN_REPLY;
        assert_eq!(probed(half, here(CLIENT)), Some((CLIENT, VIP)));
        assert_eq!(probed(half, here(BACKEND)), Some((BACKEND, CLIENT)));
        assert_eq!(probed(half, DesiredMaps::default()), None);
        assert_eq!(probed(FLOW_REPLIED, here(CLIENT)), None);
    }

    #[test]
    fn the_segment_is_correct_but_for_its_numbers() {
        let keepalive = Keepalive {
            client: SocketAddrV4::new(CLIENT.into(), 4000),
            server: SocketAddrV4::new(VIP.into(), 80),
            ifindex: None,
            needs_arp: false,
        };
        let packet = keepalive.packet();
        assert_eq!(csum::checksum(&packet[..20]), 0);
        let pseudo = [&VIP[..], &CLIENT, &[0, 6, 0, 20], &packet[20..]].concat();
        assert_eq!(csum::checksum(&pseudo), 0);
        assert_eq!(keepalive.frame(eth::IPV4_BE, &packet).len(), 54);
        assert_eq!(keepalive.arp_request().len(), 28);
    }
}
