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
use std::net::SocketAddr;

use swarm_abi::conntrack::timeout::Expiry;
use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{
    EndpointKey, FLOW_FIN_REPLY, FLOW_FORWARD, INGRESS_FORWARD_VNI, INGRESS_VNI, SocketLbRecord,
};
use swarm_abi::{Addr, mac};
use swarm_agent_core::datapath::{DesiredMaps, has_lost_backend};

use super::keepalive::{Keepalive, Veth};

fn end(addr: Addr, port_be: u16) -> SocketAddr {
    SocketAddr::new(addr.into(), u16::from_be(port_be))
}

/// The veth of an endpoint of this node.
fn veth(maps: &DesiredMaps, vni: u32, addr: Addr) -> Option<Veth> {
    let endpoint = maps.endpoints.get(&EndpointKey { vni, addr })?;
    let (ifindex, mac) = (endpoint.ifindex, endpoint.mac);
    endpoint.node.is_none().then_some(Veth { ifindex, mac })
}

/// The keepalive for a socket that is connected to a backend that was removed.
pub(crate) fn for_socket(socket: &SocketLbRecord, maps: &DesiredMaps) -> Option<Keepalive> {
    let state = &socket.state;
    has_lost_backend(socket, maps)?;
    Some(Keepalive {
        veth: Some(veth(maps, state.vni, state.client)?),
        client: end(state.client, socket.port.to_be()),
        server: end(state.backend, state.port_be),
        is_server_gone: true,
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
    if key.proto != swarm_abi::hdr::ipproto::TCP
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

    let veth = if key.vni == INGRESS_FORWARD_VNI {
        let is_own = maps.local_addresses.keys().any(|own| own.addr == key.dst);
        is_own.then_some(None)? // the ingress node sends the keepalive
    } else {
        Some(veth(maps, key.vni, key.src)?)
    };
    Some(Keepalive {
        client: end(key.src, key.sport_be),
        server: end(key.dst, key.dport_be),
        veth,
        is_server_gone: false,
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

    if let Some(client) = veth(maps, key.vni, key.src) {
        return Some(Keepalive {
            client: end(key.src, key.sport_be),
            server: end(key.dst, key.dport_be),
            veth: Some(client),
            is_server_gone: false,
        });
    }
    let task = veth(maps, value.vni, value.dst)?;
    Some(Keepalive {
        client: end(value.dst, value.dport_be),
        server: end(value.src, value.sport_be),
        veth: Some(task),
        is_server_gone: false,
    })
}

#[cfg(test)]
mod tests {
    use swarm_abi::maps::{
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
                proto: swarm_abi::hdr::ipproto::TCP,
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
        datagrams.key.proto = swarm_abi::hdr::ipproto::UDP;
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
            let ifindex = found.map(|keepalive| keepalive.veth.map(|it| it.ifindex));
            assert_eq!(ifindex, expected, "{name}");
        }
    }

    #[test]
    fn only_a_socket_whose_backend_is_gone_gets_a_keepalive() {
        let mut socket = SocketLbRecord {
            tcp_state: 1,
            ..SocketLbRecord::default()
        };
        (socket.state.vni, socket.state.proto) = (VNI, swarm_abi::hdr::ipproto::TCP);
        (socket.state.client, socket.state.backend) = (Addr::v4(CLIENT), Addr::v4(BACKEND));
        socket.state.backend_be = u32::from_ne_bytes(BACKEND);
        let mut maps = DesiredMaps::default();
        let mut has_keepalive_with = |addr| {
            let addr = Addr::v4(addr);
            (maps.endpoints).insert(EndpointKey { vni: VNI, addr }, EndpointValue::default());
            for_socket(&socket, &maps).is_some()
        };
        assert!(has_keepalive_with(CLIENT));
        assert!(!has_keepalive_with(BACKEND));
    }

    #[test]
    fn the_local_end_of_a_closing_connection_gets_a_keepalive() {
        let expiry = Expiry {
            now_s: 1000,
            connection_s: 86_400,
            is_crowded: false,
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
                [keepalive.client, keepalive.server]
                    .map(|it| Addr::from(it.ip()).v4_octets())
                    .into()
            })
        };
        let half = FLOW_REPLIED | FLOW_FIN_REPLY;
        assert_eq!(probed(half, here(CLIENT)), Some((CLIENT, VIP)));
        assert_eq!(probed(half, here(BACKEND)), Some((BACKEND, CLIENT)));
        assert_eq!(probed(half, DesiredMaps::default()), None);
        assert_eq!(probed(FLOW_REPLIED, here(CLIENT)), None);
    }
}
