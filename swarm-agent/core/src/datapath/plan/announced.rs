//! The part of a node's plan that follows from what containers do: who gets the packets of a
//! multicast group, and who has a floating address.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{cmp::Reverse, mem::take, net::IpAddr};

use swarm_abi::{
    Addr,
    maps::{
        ENDPOINT_HOST, EndpointKey, EndpointValue, GATEWAY_VNI, HOST_ROUTED, INGRESS_VNI,
        InterfaceKey, LOCAL_MEMBERS, MemberKey, MemberValue, ROUTER, ServiceKey, SourceKey,
        SourceValue,
    },
};
use swarm_model::{
    assignments::Peer,
    types::{FloatingAddress, Ipv6Cidr, Subnet},
};

use super::draft::Draft;
use crate::datapath::{desired::DesiredMaps, view::View};

/// The containers of this node, by network.
type Lists = BTreeMap<u32, BTreeSet<Addr>>;

fn local_members(view: &View<'_>, maps: &DesiredMaps) -> Lists {
    let mut lists = Lists::new();
    for interface in &view.facts.interfaces {
        let (vni, addr) = (view.vni_of(interface), Addr::from(interface.address));
        let is_container = |vni: &u32| {
            let endpoint = maps.endpoints.get(&EndpointKey { vni: *vni, addr });
            endpoint.is_some_and(|it| it.flags & ENDPOINT_HOST == 0)
        };
        if let Some(vni) = vni
            .filter(is_container)
            .filter(|it| ![INGRESS_VNI, GATEWAY_VNI].contains(it))
        {
            let list = lists.entry(vni).or_default();
            if list.len() < LOCAL_MEMBERS as usize {
                list.insert(addr);
            }
        }
    }
    lists
}

/// The lists of `members`, for the networks with a container of this node: its local endpoints, its
/// other nodes, and those with members of a group.
#[derive(Debug, Default)]
pub(super) struct Members(BTreeMap<u32, Carried>);

#[derive(Debug, Default)]
struct Carried {
    /// The other nodes, each with its number of endpoints.
    nodes: BTreeMap<Addr, usize>,
    /// The nodes that report members of each group.
    groups: BTreeMap<Addr, BTreeSet<Addr>>,
    /// Whether a node has come or gone since the lists were written.
    is_stale: bool,
}

impl Members {
    /// Lists the local endpoints, which are the only ones in the draft so far.
    pub(super) fn new(view: &View<'_>, draft: &mut Draft) -> Self {
        let mut networks: BTreeMap<u32, Carried> = BTreeMap::new();
        for (vni, list) in local_members(view, &draft.maps) {
            write_list(vni, Addr::NONE, list.iter(), draft);
            networks.insert(vni, Carried::default());
        }
        for peer in view.peers.values() {
            let groups = peer.announcements.groups.iter();
            for membership in groups.filter(|it| it.group.is_multicast()) {
                let vni = view.vnis.get(&membership.network);
                if let Some(network) = vni.and_then(|vni| networks.get_mut(vni)) {
                    let nodes = network.groups.entry(membership.group.into()).or_default();
                    nodes.insert(peer.data_path_addr.into());
                }
            }
        }
        Self(networks)
    }

    /// Counts the endpoints that another node has gained or lost on a network.
    pub(super) fn count(&mut self, vni: u32, peer: &Peer, gained: isize) {
        if let Some(network) = self.0.get_mut(&vni) {
            let node = Addr::from(peer.data_path_addr);
            let before = network.nodes.remove(&node).unwrap_or(0);
            let after = before.saturating_add_signed(gained);
            network.nodes.extend((after > 0).then_some((node, after)));
            network.is_stale |= before == 0 || after == 0;
        }
    }

    /// Writes the lists of other nodes that have changed.
    pub(super) fn write(&mut self, draft: &mut Draft) {
        for (vni, network) in &mut self.0 {
            if !take(&mut network.is_stale) {
                continue;
            }
            write_list(*vni, Addr::BROADCAST, network.nodes.keys(), draft);
            for (group, nodes) in &network.groups {
                // Whatever a node reports, it gets only the packets of networks that it is on.
                let present = nodes.iter().filter(|it| network.nodes.contains_key(it));
                write_list(*vni, *group, present, draft);
            }
        }
    }
}

fn write_list<'a>(vni: u32, group: Addr, list: impl Iterator<Item = &'a Addr>, draft: &mut Draft) {
    let key = |position| MemberKey {
        vni,
        group,
        position,
    };
    let values = list.map(|addr| MemberValue { addr: *addr });
    draft.set_list(|maps| &mut maps.members, key, values);
}

/// A floating address, with what its network has.
#[derive(Debug)]
struct Claim {
    floating: FloatingAddress,
    vni: u32,
    /// [`Addr::NONE`] for this one.
    node: Addr,
    ipv4: (Subnet, IpAddr),
    ipv6: Option<(Ipv6Cidr, IpAddr)>,
}

impl Claim {
    /// Whether a host of the network may have the address.
    fn is_assignable(&self) -> bool {
        let wanted = self.floating.address;
        match wanted {
            IpAddr::V4(address) => {
                let (subnet, gateway) = self.ipv4;
                let (first, last) = subnet.hosts_in(None);
                (subnet.host(first)..=subnet.host(last)).contains(&address) && wanted != gateway
            }
            IpAddr::V6(address) => self
                .ipv6
                .is_some_and(|(subnet, gateway)| subnet.contains(address) && wanted != gateway),
        }
    }
}

fn claims(view: &View<'_>) -> Vec<Claim> {
    let mut claims = Vec::new();
    for interface in &view.facts.interfaces {
        let own = view
            .facts
            .floating
            .get(&interface.ifindex)
            .into_iter()
            .flatten();
        claims.extend(own.filter_map(|floating| {
            Some(Claim {
                floating: floating.clone(),
                vni: view.vni_of(interface)?,
                node: Addr::NONE,
                ipv4: (interface.subnet, interface.gateway.into()),
                ipv6: interface.ipv6.map(|it| (it.subnet, it.gateway.into())),
            })
        }));
    }
    for peer in view.peers.values() {
        claims.extend(peer.announcements.addresses.iter().filter_map(|floating| {
            let network = view.allocations.get(&floating.network)?;
            Some(Claim {
                floating: floating.clone(),
                vni: network.vni,
                node: peer.data_path_addr.into(),
                ipv4: (network.subnet, network.gateway.into()),
                ipv6: network.ipv6.map(|it| (it.subnet, it.gateway.into())),
            })
        }));
    }
    claims
}

/// The floating addresses. Any endpoint may hold one or take it away, and they are few, so they are
/// taken out of a plan before its endpoints change, and added again afterwards.
#[derive(Debug, Default)]
pub(super) struct Floating {
    /// The latest first.
    claims: Vec<Claim>,
    /// The entries that were written, each with its value from before.
    endpoints: Vec<(EndpointKey, Option<EndpointValue>)>,
    sources: Vec<(SourceKey, Option<SourceValue>)>,
}

impl Floating {
    pub(super) fn new(view: &View<'_>) -> Self {
        let mut claims = claims(view);
        claims.retain(Claim::is_assignable);
        claims.sort_by_key(|it| (Reverse(it.floating.since), it.floating.holder));
        Self {
            claims,
            ..Self::default()
        }
    }

    /// Undoes [`Self::write`].
    pub(super) fn remove(&mut self, draft: &mut Draft) {
        for (key, value) in self.endpoints.drain(..).rev() {
            draft.set(|maps| &mut maps.endpoints, key, value);
        }
        for (key, value) in self.sources.drain(..).rev() {
            draft.set(|maps| &mut maps.sources, key, value);
        }
    }

    /// Gives each address to the router that has added it last. An allocated address stays with its
    /// owner.
    pub(super) fn write(&mut self, draft: &mut Draft) {
        for claim in &self.claims {
            let (vni, addr) = (claim.vni, Addr::from(claim.floating.address));
            let Some(value) = entry(claim, &draft.maps) else {
                continue;
            };
            let mut networks = alloc::vec![vni];
            if claim.node.is_none() {
                let ifindex = value.ifindex;
                let (key, source) = (SourceKey { ifindex, addr }, SourceValue { vni });
                let former = draft.set(|maps| &mut maps.sources, key, Some(source));
                self.sources.push((key, former));
                let sender = InterfaceKey::new(ifindex, !addr.is_v4());
                let sender = draft.maps.interfaces.get(&sender);
                if sender.is_some_and(|it| it.flags & HOST_ROUTED != 0) {
                    networks.push(GATEWAY_VNI);
                }
            }
            for key in networks.into_iter().map(|vni| EndpointKey { vni, addr }) {
                let former = draft.set(|maps| &mut maps.endpoints, key, Some(value));
                self.endpoints.push((key, former));
            }
        }
    }
}

/// `None` if the holder is no router of the claiming node, or the address is taken.
fn entry(claim: &Claim, maps: &DesiredMaps) -> Option<EndpointValue> {
    let (vni, addr) = (claim.vni, Addr::from(claim.floating.address));
    let name = Addr::from(claim.floating.holder);
    let holder = maps.endpoints.get(&EndpointKey { vni, addr: name });
    let holder = holder.filter(|it| it.flags & ROUTER != 0 && it.node == claim.node)?;
    let vip = ServiceKey {
        vni,
        addr,
        ..ServiceKey::default()
    };
    let is_taken =
        maps.endpoints.contains_key(&EndpointKey { vni, addr }) || maps.services.contains_key(&vip);
    let other = if addr.is_v4() { holder.other } else { name };
    (!is_taken).then_some(EndpointValue { other, ..*holder })
}
