//! What a node has during a test: the veths of a network namespace that only the agent uses, and
//! their entries in the maps. The programs treat these as they treat tasks and clients.

use alloc::{collections::BTreeMap, vec, vec::Vec};
use core::net::Ipv4Addr;

use swarm_abi::{
    Addr,
    hdr::{WIREGUARD_LEN, ipproto},
    mac,
    maps::{
        BackendKey, BackendValue, ENCRYPTED, ENDPOINT_RESTRICTED, EndpointKey, EndpointValue,
        HOST_MODE, INGRESS_VNI, INTERNAL, InterfaceKey, InterfaceValue, LocalAddressKey,
        LocalAddressValue, MAGLEV_SIZE, PublishedKey, PublishedValue, ServiceKey,
    },
};
use swarm_model::{
    agent_call::{PROBE_PORT, ProbePath, ProbeRequest},
    assignments::{Assignment, AssignmentKey, Assignments},
};

use crate::datapath::{DesiredMaps, Nic};

/// The prefix length of a [`Role`]'s subnet.
pub const PREFIX_LEN: u8 = 16;
/// The VNIs of the two networks. The allocator hands out neither.
const OVERLAY_VNI: u32 = ENCRYPTED - 1;
const ENCRYPTED_VNI: u32 = ENCRYPTED;
/// The number of a subnet's gateway, which no node has.
const GATEWAY: u16 = 0xfffe;

/// What an address of a test stands for. The addresses are in 0.0.0.0/8, which no real network uses
/// (RFC 1122 section 3.2.1.3) and Linux accepts since 5.3 (commit 96125bf9985a).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// An endpoint on a network of the tests.
    Overlay,
    /// One on their encrypted network.
    Encrypted,
    /// An endpoint on the ingress network, to which other nodes forward their clients.
    Backend,
    /// A client outside the swarm, whose veth the node treats as a NIC.
    Client,
    /// An address of the client's node, at which a published port leads to one other node.
    Frontend,
}

impl Role {
    /// The address of a node in this role. The number 0 gives the subnet.
    pub fn address(self, number: u16) -> Ipv4Addr {
        let subnet = match self {
            Self::Overlay => 240,
            Self::Encrypted => 241,
            Self::Backend => 242,
            Self::Client => 243,
            Self::Frontend => 244,
        };
        let [high, low] = number.to_be_bytes();
        Ipv4Addr::new(0, subnet, high, low)
    }

    /// The role of the addresses that this one sends to and hears from.
    pub const fn counterpart(self) -> Self {
        match self {
            Self::Overlay | Self::Encrypted => self,
            Self::Backend | Self::Frontend => Self::Client,
            Self::Client => Self::Frontend,
        }
    }

    /// The path that its probes take.
    pub const fn path(self) -> ProbePath {
        match self {
            Self::Overlay => ProbePath::Overlay,
            Self::Encrypted => ProbePath::Encrypted,
            Self::Backend | Self::Client | Self::Frontend => ProbePath::Mesh,
        }
    }

    /// The network of an endpoint.
    const fn vni(self) -> Option<u32> {
        match self {
            Self::Overlay => Some(OVERLAY_VNI),
            Self::Encrypted => Some(ENCRYPTED_VNI),
            Self::Backend => Some(INGRESS_VNI),
            Self::Client | Self::Frontend => None,
        }
    }

    /// The roles in which a node needs an interface.
    pub fn all_of(request: &ProbeRequest) -> Vec<Self> {
        let mut roles = vec![Self::Overlay];
        if request.encrypts && request.partners.iter().any(|it| it.encrypts) {
            roles.push(Self::Encrypted);
        }
        if request.mesh_port.is_some() {
            roles.extend([Self::Backend, Self::Client]);
        }
        roles
    }
}

/// A node's interfaces in one test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fixture {
    pub request: ProbeRequest,
    /// The MTU of the host's containers.
    pub mtu: u32,
    /// The index of the host's end of each veth.
    pub interfaces: BTreeMap<Role, u32>,
}

impl Fixture {
    /// Whether a node knows all its partners as peers. Until then it would drop their probes.
    pub fn can_start(request: &ProbeRequest, assignments: &Assignments) -> bool {
        request.partners.iter().all(|partner| {
            let peer = assignments.get(&AssignmentKey::Peer(partner.node.clone()));
            matches!(peer, Some(Assignment::Peer(it)) if it.data_path_addr == partner.address)
        })
    }

    /// Whether the probes of a role may take a tunnel.
    pub fn may_encrypt(&self, role: Role) -> bool {
        role == Role::Encrypted || self.request.has_public_pairs
    }

    /// The MTU of a role's interface.
    pub fn mtu_of(&self, role: Role) -> u32 {
        (self.mtu).saturating_sub(u32::from(self.may_encrypt(role)) * WIREGUARD_LEN)
    }

    /// Whether the node needs its WireGuard tunnels.
    pub fn encrypts(&self) -> bool {
        self.interfaces.contains_key(&Role::Encrypted)
    }

    /// The interfaces that carry the program for tasks.
    pub fn endpoints(&self) -> impl Iterator<Item = u32> {
        let all = self.interfaces.iter();
        all.filter_map(|(role, ifindex)| role.vni().map(|_| *ifindex))
    }

    /// The interface that carries the program for NICs.
    pub fn nic(&self) -> Option<Nic> {
        Some(Nic {
            ifindex: *self.interfaces.get(&Role::Client)?,
            address: None,
            ipv6: None,
            mtu: self.mtu,
            has_ethernet: true,
            is_untrusted: true,
            is_wireguard: false,
        })
    }

    /// Adds the test's entries to a node's plan. It changes none of those that are there.
    pub fn plan(&self, maps: &mut DesiredMaps) {
        for (&role, &ifindex) in &self.interfaces {
            if let Some(vni) = role.vni() {
                self.plan_endpoints(role, vni, ifindex, maps);
            } else {
                self.plan_mesh(ifindex, ipproto::TCP, maps);
                self.plan_mesh(ifindex, ipproto::UDP, maps);
            }
        }
    }

    fn plan_endpoints(&self, role: Role, vni: u32, ifindex: u32, maps: &mut DesiredMaps) {
        // Tasks are on the ingress network, too. The other networks lead nowhere else.
        let (endpoint_flags, interface_flags) = match role {
            Role::Backend => (ENDPOINT_RESTRICTED, 0),
            Role::Overlay | Role::Encrypted | Role::Client | Role::Frontend => (0, INTERNAL),
        };
        let partners = self.request.partners.iter();
        let remote = partners.map(|it| (it.number, Addr::from(it.address), 0));
        for (number, node, ifindex) in remote.chain([(self.request.number, Addr::NONE, ifindex)]) {
            let address = role.address(number);
            let addr = address.into();
            let endpoint = maps.endpoints.entry(EndpointKey { vni, addr });
            endpoint.or_insert_with(|| EndpointValue {
                node,
                ifindex,
                flags: endpoint_flags,
                mac: mac::of(address.octets()),
                ..EndpointValue::default()
            });
        }
        let address = role.address(self.request.number);
        let addr = Addr::from(address);
        let interface = maps.interfaces.entry(InterfaceKey::v4(ifindex));
        interface.or_insert_with(|| InterfaceValue {
            vni,
            flags: interface_flags,
            addr,
            gateway: role.address(GATEWAY).into(),
            netmask: addr.netmask(PREFIX_LEN),
            mac: mac::of(address.octets()),
            name_be: addr.to_be32(),
            netns_id: u32::MAX,
            ..InterfaceValue::default()
        });
    }

    /// Publishes the port at one address for each partner, with that partner as the only backend.
    fn plan_mesh(&self, ifindex: u32, proto: u8, maps: &mut DesiredMaps) {
        let Some(port) = self.request.mesh_port else {
            return;
        };
        let (port_be, pad) = (port.to_be(), 0);
        // Without a service, the port is closed at the node's own addresses.
        let closed = PublishedValue {
            target_port_be: PROBE_PORT.to_be(),
            flags: HOST_MODE,
            ..PublishedValue::default()
        };
        let key = PublishedKey {
            port_be,
            proto,
            pad,
        };
        maps.published.entry(key).or_insert(closed);
        for partner in &self.request.partners {
            let backend = Role::Backend.address(partner.number);
            let number = backend.to_bits();
            let entry = maps.backends.entry(BackendKey { backend: number });
            entry.or_insert_with(|| BackendValue {
                vni: INGRESS_VNI,
                addr: backend.into(),
                flags: 0,
            });
            let table = maps.maglev.entry(number);
            table.or_insert_with(|| vec![number; MAGLEV_SIZE]);
            let addr = Role::Frontend.address(partner.number).into();
            let local = maps.local_addresses.entry(LocalAddressKey { addr });
            local.or_insert_with(|| LocalAddressValue::on(ifindex));
            let key = ServiceKey {
                addr,
                port_be,
                proto,
                ..ServiceKey::default()
            };
            maps.address_ports.entry(key).or_insert(PublishedValue {
                service: number,
                backend_count: 1,
                flags: 0,
                ..closed
            });
        }
    }
}
