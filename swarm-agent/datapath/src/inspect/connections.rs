//! The conntrack entries and the balanced sockets as a list of connections, for `datapath flows`
//! and `datapath top`.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_abi::conntrack::{tcp_state, timeout};
use swarm_abi::flow::FlowEntry;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{
    FLOW_FIN_FORWARD, FLOW_FIN_REPLY, FLOW_REPLIED, FLOW_RST, INGRESS_RETURN_VNI, INGRESS_VNI,
    LocalAddressKey, LocalAddressValue, PublishedKey, PublishedValue, SocketLbRecord, names,
};
use swarm_abi::{Addr, mac};
use swarm_agent_core::datapath::SocketPhase;

use crate::bpf::syscall;
use crate::error::StoreError;
use crate::maps::kernel::KernelMaps;
use crate::maps::store::MapStore as _;
use crate::maps::tables::{LocalAddresses, Published};

/// The kind of address that the client connects to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A VIP.
    Vip,
    /// A published port.
    Published,
    /// An address outside of the overlay.
    Outbound,
}

/// An address and a port. The network is 0 outside of the overlay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub vni: u32,
    pub addr: Addr,
    pub port: u16,
}

/// The state of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// No reply has been seen yet.
    Opening,
    Open,
    /// One side has closed it, or both.
    Closing,
}

/// A connection, or an exchange of datagrams, that passes this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    pub kind: Kind,
    /// IP protocol.
    pub proto: u8,
    pub client: Address,
    /// The destination before translation.
    pub original: Address,
    /// The backend; for an outbound connection, the source address and port after SNAT.
    pub translated: Address,
    pub state: State,
    /// Whether another node has forwarded it to here.
    pub is_forwarded: bool,
    /// Since its last packet.
    pub idle: Duration,
}

impl Connection {
    fn of(
        kind: Kind,
        FlowEntry { key, value }: &FlowEntry,
        own: &OwnAddresses,
        published: &PublishedPorts,
        now_s: u32,
    ) -> Self {
        let address = |vni, addr, port_be| Address {
            vni,
            addr,
            port: u16::from_be(port_be),
        };
        let (original_vni, translated) = match kind {
            Kind::Vip => (key.vni, address(value.vni, value.dst, value.dport_be)),
            Kind::Published if value.vni == INGRESS_RETURN_VNI => {
                // A packet for another node is not translated, and the MAC address names its
                // backend.
                let backend = mac::address(value.mac).map_or(Addr::NONE, Addr::v4);
                let port = published.get(&PublishedKey {
                    port_be: key.dport_be,
                    proto: key.proto,
                    pad: 0,
                });
                let port_be = port.map_or(value.dport_be, |it| it.target_port_be);
                (0, address(INGRESS_VNI, backend, port_be))
            }
            Kind::Published => (0, address(value.vni, value.dst, value.dport_be)),
            Kind::Outbound => (0, address(0, value.src, value.sport_be)),
        };
        let client_vni = if kind == Kind::Published { 0 } else { key.vni };
        let closed = FLOW_FIN_FORWARD | FLOW_FIN_REPLY | FLOW_RST;
        Self {
            kind,
            proto: key.proto,
            client: address(client_vni, key.src, key.sport_be),
            original: address(original_vni, key.dst, key.dport_be),
            translated,
            state: if value.state & closed != 0 {
                State::Closing
            } else if value.state & FLOW_REPLIED != 0 {
                State::Open
            } else {
                State::Opening
            },
            is_forwarded: kind == Kind::Published
                && value.vni != INGRESS_RETURN_VNI
                && !own.contains_key(&LocalAddressKey { addr: key.dst }),
            idle: Duration::from_secs(now_s.saturating_sub(value.seen_s).into()),
        }
    }

    /// `None` if the socket is no longer in use.
    fn of_socket(socket: &SocketLbRecord, now_s: u32) -> Option<Self> {
        let known = &socket.state;
        let (vni, port) = (known.vni, u16::from_be(known.port_be));
        let address = |addr, port| Address { vni, addr, port };
        Some(Self {
            kind: Kind::Vip,
            proto: known.proto,
            client: address(known.client, socket.port),
            original: address(known.vip, port),
            translated: address(known.backend, port),
            state: match SocketPhase::of(socket, now_s) {
                SocketPhase::Opening => State::Opening,
                SocketPhase::Open => State::Open,
                SocketPhase::HalfClosed | SocketPhase::Closing => State::Closing,
                SocketPhase::Over => return None,
            },
            is_forwarded: false,
            idle: Duration::from_secs(now_s.saturating_sub(socket.seen_s).into()),
        })
    }
}

/// The node's own addresses.
type OwnAddresses = BTreeMap<LocalAddressKey, LocalAddressValue>;
type PublishedPorts = BTreeMap<PublishedKey, PublishedValue>;

/// The maps of each kind: established connections, and all others.
const MAPS: [(Kind, [&str; 2]); 3] = [
    (Kind::Vip, [names::VIP_FLOWS, names::VIP_UNCONFIRMED]),
    (
        Kind::Published,
        [names::PORT_FLOWS, names::PORT_UNCONFIRMED],
    ),
    (Kind::Outbound, [names::NAT_FLOWS, names::NAT_UNCONFIRMED]),
];

/// Whether a flow is only kept for late packets. A closed connection is listed for a few seconds, so
/// that a reader who follows the list sees short ones.
fn is_over(flow: &FlowEntry, now_s: u32) -> bool {
    const LISTED_S: u32 = 3;
    tcp_state::is_closed(flow.value.state) && timeout::idle_s(flow.value.seen_s, now_s) > LISTED_S
}

/// All connections, ordered by kind and destination. Closing ones come last, where a limit cuts.
pub(crate) fn connections(maps: &KernelMaps) -> Result<Vec<Connection>, StoreError> {
    let now_s = syscall::monotonic_s();
    let own = maps.entries::<LocalAddresses>()?;
    let published = maps.entries::<Published>()?;
    let mut found = Vec::new();
    for map in [names::TCP_SOCKETS, names::UDP_SOCKETS] {
        let sockets = maps.sockets(map)?.into_iter();
        found.extend(sockets.filter_map(|(_, socket)| Connection::of_socket(&socket, now_s)));
    }
    let ends = |(index, socket): (usize, &Connection)| ((socket.client, socket.translated), index);
    let tcp = (found.iter().enumerate()).filter(|(_, socket)| socket.proto == ipproto::TCP);
    let sockets: BTreeMap<_, _> = tcp.map(ends).collect();
    for (kind, of_kind) in MAPS {
        for map in of_kind {
            maps.for_each_flow(map, &mut |half| {
                if is_over(&half, now_s) {
                    return;
                }
                let flow = Connection::of(kind, &half, &own, &published, now_s);
                match sockets.get(&(flow.client, flow.original)) {
                    // The socket's connection was moved to another backend.
                    Some(index) if flow.proto == ipproto::TCP => {
                        found[*index].translated = flow.translated;
                    }
                    _ => found.push(flow),
                }
            })?;
        }
    }
    found.sort_unstable_by_key(|one| {
        (
            one.state == State::Closing,
            one.kind,
            one.original,
            one.translated,
            one.client,
        )
    });
    Ok(found)
}

#[cfg(test)]
mod tests {
    use swarm_abi::maps::{FlowKey, FlowValue, INGRESS_FORWARD_VNI};

    use super::*;

    const CLIENT: Addr = Addr::v4([192, 0, 2, 7]);
    const NODE: Addr = Addr::v4([10, 77, 1, 11]);

    fn to_port(value: FlowValue) -> Connection {
        let key = FlowKey {
            vni: INGRESS_FORWARD_VNI,
            src: CLIENT,
            dst: NODE,
            sport_be: 33_000_u16.to_be(),
            dport_be: 8080_u16.to_be(),
            proto: 6,
            ..FlowKey::default()
        };
        let own = LocalAddressKey { addr: NODE };
        let own = OwnAddresses::from([(own, LocalAddressValue::default())]);
        let port = PublishedKey {
            port_be: key.dport_be,
            proto: key.proto,
            pad: 0,
        };
        let target = PublishedValue {
            target_port_be: 80_u16.to_be(),
            ..PublishedValue::default()
        };
        let (entry, published) = (FlowEntry { key, value }, [(port, target)].into());
        Connection::of(Kind::Published, &entry, &own, &published, 100)
    }

    #[test]
    fn a_closed_connection_leaves_the_list_and_a_half_closed_one_stays() {
        let mut flow = FlowEntry::default();
        for (state, idle_s, expected) in [
            (FLOW_FIN_FORWARD | FLOW_FIN_REPLY, 2, false),
            (FLOW_FIN_FORWARD | FLOW_FIN_REPLY, 4, true),
            (FLOW_RST, 4, true),
            (FLOW_FIN_FORWARD, 200, false),
        ] {
            flow.value.state = FLOW_REPLIED | state;
            assert_eq!(is_over(&flow, idle_s), expected, "{state} {idle_s}");
        }
    }

    #[test]
    fn a_published_port_is_served_here_or_on_another_node() {
        let backend = [10, 255, 0, 9];
        let translated = Address {
            vni: INGRESS_VNI,
            addr: Addr::v4(backend),
            port: 80,
        };
        let here = to_port(FlowValue {
            vni: INGRESS_VNI,
            dst: Addr::v4(backend),
            dport_be: 80_u16.to_be(),
            state: FLOW_REPLIED,
            seen_s: 97,
            ..FlowValue::default()
        });
        assert_eq!((here.translated, here.state), (translated, State::Open));
        assert_eq!(here.idle, Duration::from_secs(3));
        let elsewhere = to_port(FlowValue {
            vni: INGRESS_RETURN_VNI,
            dst: NODE,
            dport_be: 8080_u16.to_be(),
            mac: mac::of(backend),
            state: FLOW_REPLIED | FLOW_FIN_REPLY,
            ..FlowValue::default()
        });
        assert_eq!(elsewhere.translated, translated);
        assert_eq!(elsewhere.state, State::Closing);
        assert_eq!((elsewhere.client.vni, elsewhere.original.vni), (0, 0));
    }
}
