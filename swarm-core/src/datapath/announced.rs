//! The part of a node's plan that follows from what containers do: who gets the packets of a
//! multicast group, and who has a floating address.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{cmp::Reverse, net::IpAddr};

use swarm_common::{
    Addr,
    maps::{
        ENDPOINT_HOST, EndpointKey, EndpointValue, GATEWAY_VNI, HOST_ROUTED, INGRESS_VNI,
        InterfaceKey, LOCAL_MEMBERS, MemberKey, MemberValue, ROUTER, ServiceKey, SourceKey,
        SourceValue,
    },
};

use super::{desired::DesiredMaps, view::View};
use crate::{
    feature_level,
    model::{FloatingAddress, Ipv6Cidr, Subnet},
};

/// The lists of `members`, by network and group.
type Lists = BTreeMap<(u32, Addr), BTreeSet<Addr>>;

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
            let list = lists.entry((vni, Addr::NONE)).or_default();
            if list.len() < LOCAL_MEMBERS as usize {
                list.insert(addr);
            }
        }
    }
    lists
}

/// Lists the local endpoints of each network, its other nodes, and those with members of a group.
pub(super) fn members(view: &View<'_>, maps: &mut DesiredMaps) {
    let mut lists = local_members(view, maps);
    let carried: BTreeSet<u32> = lists.keys().map(|(vni, _)| *vni).collect();
    let carried = |network| {
        view.vnis
            .get(network)
            .copied()
            .filter(|it| carried.contains(it))
    };
    for endpoint in view
        .endpoints
        .iter()
        .filter(|it| it.node != view.facts.node)
    {
        if let Some(vni) = carried(&endpoint.network)
            && let Some(peer) = view.peers.get(&endpoint.node)
            && peer.feature_level >= feature_level::ANNOUNCEMENTS
        {
            (lists.entry((vni, Addr::BROADCAST)).or_default()).insert(peer.data_path_addr.into());
        }
    }
    for peer in view.peers.values() {
        let node = Addr::from(peer.data_path_addr);
        for membership in peer
            .announcements
            .groups
            .iter()
            .filter(|it| it.group.is_multicast())
        {
            // Whatever a node reports, it gets only the packets of networks that it is on.
            let is_on = |vni: &u32| {
                lists
                    .get(&(*vni, Addr::BROADCAST))
                    .is_some_and(|it| it.contains(&node))
            };
            if let Some(vni) = carried(&membership.network).filter(is_on) {
                lists
                    .entry((vni, membership.group.into()))
                    .or_default()
                    .insert(node);
            }
        }
    }
    for ((vni, group), list) in lists {
        for (position, addr) in (0..).zip(list) {
            maps.members.insert(
                MemberKey {
                    vni,
                    group,
                    position,
                },
                MemberValue { addr },
            );
        }
    }
}

/// A floating address, with what its network has.
struct Claim<'a> {
    floating: &'a FloatingAddress,
    vni: u32,
    /// [`Addr::NONE`] for this one.
    node: Addr,
    ipv4: (Subnet, IpAddr),
    ipv6: Option<(Ipv6Cidr, IpAddr)>,
}

impl Claim<'_> {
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

fn claims<'a>(view: &View<'a>) -> Vec<Claim<'a>> {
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
                floating,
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
                floating,
                vni: network.vni,
                node: peer.data_path_addr.into(),
                ipv4: (network.subnet, network.gateway.into()),
                ipv6: network.ipv6.map(|it| (it.subnet, it.gateway.into())),
            })
        }));
    }
    claims
}

/// Gives each floating address to the router that has added it last. An allocated address stays
/// with its owner.
pub(super) fn floating_addresses(view: &View<'_>, maps: &mut DesiredMaps) {
    let mut claims = claims(view);
    claims.sort_by_key(|it| (Reverse(it.floating.since), it.floating.holder));
    for claim in claims.iter().filter(|it| it.is_assignable()) {
        let (vni, addr) = (claim.vni, Addr::from(claim.floating.address));
        let name = Addr::from(claim.floating.holder);
        let holder = maps
            .endpoints
            .get(&EndpointKey { vni, addr: name })
            .copied();
        let Some(holder) = holder.filter(|it| it.flags & ROUTER != 0 && it.node == claim.node)
        else {
            continue;
        };
        let vip = ServiceKey {
            vni,
            addr,
            ..ServiceKey::default()
        };
        let key = EndpointKey { vni, addr };
        if maps.endpoints.contains_key(&key) || maps.services.contains_key(&vip) {
            continue;
        }
        let other = if addr.is_v4() { holder.other } else { name };
        maps.endpoints
            .insert(key, EndpointValue { other, ..holder });
        if claim.node.is_none() {
            let ifindex = holder.ifindex;
            maps.sources
                .insert(SourceKey { ifindex, addr }, SourceValue { vni });
            let sender = maps
                .interfaces
                .get(&InterfaceKey::new(ifindex, !addr.is_v4()));
            if sender.is_some_and(|it| it.flags & HOST_ROUTED != 0) {
                let (vni, routed) = (GATEWAY_VNI, EndpointValue { other, ..holder });
                maps.endpoints.insert(EndpointKey { vni, addr }, routed);
            }
        }
    }
}
