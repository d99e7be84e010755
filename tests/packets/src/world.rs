//! A small cluster every test shares: two nodes, an overlay network, the ingress network, one
//! service.
//!
//! ```text
//! node a 192.0.2.1                          node b 192.0.2.2       client 192.0.2.3
//!   one   10.0.1.3                            far  10.0.1.5, 10.0.0.5
//!   two   10.0.1.4, 10.0.0.4
//!   (node itself 10.0.0.2)                    (node itself 10.0.0.3)
//! service 7 on network 4097: 10.0.1.100 -> two, far    service 8: 10.0.1.101 -> none
//! service 9: published tcp/udp 8080 -> 80 on two, far  service 10: 10.0.1.102 -> one
//! ```

use anyhow::Result;
use swarm_abi::Addr;
use swarm_abi::config::Config;
use swarm_abi::mac;
use swarm_abi::maps::{
    BackendKey, BackendValue, ENDPOINT_HOST, EndpointKey, EndpointValue, FIRST_PARTY, INGRESS_VNI,
    InterfaceKey, InterfaceValue, LocalAddressKey, LocalAddressValue, MaglevKey, MaglevTable,
    PARTY_NODE, PeerKey, PeerValue, PublishedKey, PublishedValue, ServiceKey, ServiceValue, names,
};

use crate::maps::Maps;

/// The overlay network.
pub const VNI: u32 = 4097;
/// Underlay address of node a.
pub const NODE_A: [u8; 4] = [192, 0, 2, 1];
/// Underlay address of node b.
pub const NODE_B: [u8; 4] = [192, 0, 2, 2];
/// A client outside.
pub const CLIENT: [u8; 4] = [192, 0, 2, 3];
/// A task on node a.
pub const ONE: [u8; 4] = [10, 0, 1, 3];
/// A task on node a, backend.
pub const TWO: [u8; 4] = [10, 0, 1, 4];
/// A task on node b, backend.
pub const FAR: [u8; 4] = [10, 0, 1, 5];
/// The overlay's gateway.
pub const GATEWAY: [u8; 4] = [10, 0, 1, 1];
/// VIP of service 7.
pub const VIP: [u8; 4] = [10, 0, 1, 100];
/// VIP of a service without a backend.
pub const VIP_EMPTY: [u8; 4] = [10, 0, 1, 101];
/// VIP of a service whose only backend is [`ONE`].
pub const VIP_SELF: [u8; 4] = [10, 0, 1, 102];
/// [`TWO`] on the ingress network.
pub const TWO_INGRESS: [u8; 4] = [10, 0, 0, 4];
/// [`FAR`] on the ingress network.
pub const FAR_INGRESS: [u8; 4] = [10, 0, 0, 5];
/// Node a on the ingress network.
pub const HOST_A: [u8; 4] = [10, 0, 0, 2];
/// Node b on the ingress network.
pub const HOST_B: [u8; 4] = [10, 0, 0, 3];
/// Gateway of the ingress network, from which a node sees its own tasks.
pub const INGRESS_GATEWAY: [u8; 4] = [10, 0, 0, 1];
/// Interface of a node towards the others, where the kernel's routing table is not consulted.
pub const UNDERLAY: u32 = 2;
/// Published port.
pub const PUBLISHED: u16 = 8080;
/// Port the tasks listen on.
pub const TARGET: u16 = 80;
/// Backend numbers of service 7: two, far; of service 9: two, far; of service 10: one.
pub const BACKENDS: [(u32, u32, [u8; 4]); 5] = [
    (1, VNI, TWO),
    (2, VNI, FAR),
    (3, INGRESS_VNI, TWO_INGRESS),
    (4, INGRESS_VNI, FAR_INGRESS),
    (5, VNI, ONE),
];

/// The party of [`ONE`] in the traffic matrix.
pub const ONE_PARTY: u32 = FIRST_PARTY;
/// That of [`TWO`] and [`FAR`].
pub const BACKEND_PARTY: u32 = FIRST_PARTY + 1;
/// Those of the nodes.
pub const NODE_PARTIES: [u32; 2] = [PARTY_NODE | 1, PARTY_NODE | 2];

/// The party of an endpoint or a VIP. Each that is not named above has its own.
pub fn party(vni: u32, addr: [u8; 4]) -> u32 {
    match (vni, addr) {
        (VNI, ONE | VIP_SELF) => ONE_PARTY,
        (VNI, TWO | FAR | VIP) | (INGRESS_VNI, TWO_INGRESS | FAR_INGRESS) => BACKEND_PARTY,
        (INGRESS_VNI, HOST_A) => NODE_PARTIES[0],
        (INGRESS_VNI, HOST_B) => NODE_PARTIES[1],
        _ => 0x1_0000 + u32::from(addr[3]),
    }
}

/// Host side of a local endpoint's veth.
#[derive(Clone, Copy, Debug)]
pub struct Attachment {
    /// Network.
    pub vni: u32,
    /// Address in it.
    pub addr: [u8; 4],
    /// Interface.
    pub ifindex: u32,
    /// [`ENDPOINT_HOST`], or [`INTERNAL`](swarm_abi::maps::INTERNAL).
    pub flags: u32,
}

/// The configuration of a node.
pub fn config(node: [u8; 4], host_netns_cookie: u64) -> Config {
    Config {
        node_addr: Addr::v4(node),
        announced_addr: Addr::v4(node),
        host_netns_cookie,
        ..Config::UNSET
    }
}

/// Fills a node's maps: `local` are the endpoints it has, `others` those of the other node.
pub fn fill(
    maps: &mut impl Maps,
    node: [u8; 4],
    peer: [u8; 4],
    local: &[Attachment],
    others: &[(u32, [u8; 4])],
) -> Result<()> {
    for attachment in local {
        add_local(maps, *attachment)?;
    }
    for (vni, addr) in others {
        let value = EndpointValue {
            node: Addr::v4(peer),
            ifindex: 0,
            flags: if [HOST_A, HOST_B].contains(addr) {
                ENDPOINT_HOST
            } else {
                0
            },
            mac: mac::of(*addr),
            pad: [0; 2],
            identity: 0,
            other: Addr::NONE,
            party: party(*vni, *addr),
        };
        maps.put(names::ENDPOINTS, endpoint(*vni, *addr), value)?;
    }
    for (number, vni, addr) in BACKENDS {
        backend(maps, number, vni, addr)?;
    }
    service(maps, VIP, 7, &[1, 2])?;
    service(maps, VIP_EMPTY, 8, &[])?;
    service(maps, VIP_SELF, 10, &[5])?;
    publish(maps, 9, &[3, 4])?;
    maps.put(
        names::PEERS,
        PeerKey {
            node: Addr::v4(peer),
        },
        PeerValue::default(),
    )?;
    add_address(maps, node, UNDERLAY)
}

/// A backend.
pub fn backend(maps: &mut impl Maps, backend: u32, vni: u32, addr: [u8; 4]) -> Result<()> {
    let value = BackendValue {
        vni,
        addr: Addr::v4(addr),
        flags: 0,
    };
    maps.put(names::BACKENDS, BackendKey { backend }, value)
}

/// An address of the node outside the overlay.
pub fn add_address(maps: &mut impl Maps, addr: [u8; 4], ifindex: u32) -> Result<()> {
    let key = LocalAddressKey {
        addr: Addr::v4(addr),
    };
    maps.put(names::LOCAL_ADDRESSES, key, LocalAddressValue::on(ifindex))
}

/// Key of an endpoint.
pub fn endpoint(vni: u32, addr: [u8; 4]) -> EndpointKey {
    EndpointKey {
        vni,
        addr: Addr::v4(addr),
    }
}

/// A local endpoint and its interface.
pub fn add_local(maps: &mut impl Maps, attachment: Attachment) -> Result<()> {
    let Attachment {
        vni,
        addr,
        ifindex,
        flags,
    } = attachment;
    let value = EndpointValue {
        node: Addr::NONE,
        ifindex,
        flags: flags & ENDPOINT_HOST,
        mac: mac::of(addr),
        pad: [0; 2],
        identity: 0,
        other: Addr::NONE,
        party: party(vni, addr),
    };
    maps.put(names::ENDPOINTS, endpoint(vni, addr), value)?;
    let value = InterfaceValue {
        vni,
        flags,
        addr: Addr::v4(addr),
        gateway: Addr::v4([addr[0], addr[1], addr[2], 1]),
        netmask: Addr::v4(addr).netmask(24),
        name_be: u32::from_ne_bytes(addr),
        netns_id: u32::MAX,
        mac: mac::of(addr),
        // Service 9 of [`fill`].
        ingress_ports: if [TWO_INGRESS, FAR_INGRESS].contains(&addr) {
            9
        } else {
            0
        },
        party: value.party,
        ..InterfaceValue::default()
    };
    if flags & ENDPOINT_HOST != 0 {
        maps.put(names::INTERFACES, InterfaceKey::v4(0), value)?;
    }
    maps.put(names::INTERFACES, InterfaceKey::v4(ifindex), value)
}

/// A VIP whose backends take turns in the table.
pub fn service(maps: &mut impl Maps, vip: [u8; 4], service: u32, backends: &[u32]) -> Result<()> {
    let key = ServiceKey {
        vni: VNI,
        addr: Addr::v4(vip),
        ..ServiceKey::default()
    };
    let backend_count = u32::try_from(backends.len())?;
    let value = ServiceValue {
        service,
        backend_count,
        flags: 0,
        party: party(VNI, vip),
        policy: 0,
    };
    maps.put(names::SERVICES, key, value)?;
    table(maps, service, backends)
}

/// Published port 8080 over TCP and UDP.
pub fn publish(maps: &mut impl Maps, service: u32, backends: &[u32]) -> Result<()> {
    for proto in [6, 17] {
        let key = PublishedKey {
            port_be: PUBLISHED.to_be(),
            proto,
            pad: 0,
        };
        let value = PublishedValue {
            service,
            target_port_be: TARGET.to_be(),
            alias_port_be: 0,
            backend_count: u32::try_from(backends.len())?,
            party: BACKEND_PARTY,
            ..PublishedValue::default()
        };
        maps.put(names::PUBLISHED, key, value)?;
    }
    table(maps, service, backends)
}

/// A table whose slots name the backends in turn.
pub fn table(maps: &mut impl Maps, service: u32, backends: &[u32]) -> Result<()> {
    let mut table = MaglevTable::default();
    for (slot, backend) in table.backends.iter_mut().enumerate() {
        *backend = backends
            .get(slot % backends.len().max(1))
            .copied()
            .unwrap_or(0);
    }
    maps.put(names::MAGLEV, MaglevKey { service }, table)
}

/// The node's own attachment.
pub fn host(addr: [u8; 4], ifindex: u32) -> Attachment {
    Attachment {
        vni: INGRESS_VNI,
        addr,
        ifindex,
        flags: ENDPOINT_HOST,
    }
}
