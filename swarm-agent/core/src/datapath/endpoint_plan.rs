//! The part of a node's plan that says where each endpoint is, and who sends through each veth.
//! The entries are those for IPv4, from which the others are copied.

use core::net::Ipv4Addr;

use swarm_abi::{
    Addr,
    allow_list::{AllowedKey, AllowedValue, task_subnets},
    mac,
    maps::{
        ENDPOINT_HOST, ENDPOINT_IPV6_ONLY, ENDPOINT_PROTECTED, ENDPOINT_PUBLISHED_ONLY,
        ENDPOINT_RESTRICTED, ENDPOINT_WAKING, EndpointKey, EndpointValue, INGRESS_VNI, INTERNAL,
        ISOLATED, InterfaceKey, InterfaceValue, LOCAL_VNI, NET_ADMIN, PARTY_UNKNOWN, PEER_NODES,
        ROUTER, SourceKey, SourceValue,
    },
};
use swarm_model::{
    assignments::{EndpointInfo, Peer},
    types::{NetworkAllocation, is_placeholder},
};

use super::{
    desired::{DesiredMaps, flag},
    facts::{LocalInterface, Owner},
    party,
    policy::{Scope, is_internal},
    view::View,
};

pub(super) fn local_endpoints(view: &View<'_>, maps: &mut DesiredMaps) {
    let interfaces = view.facts.interfaces.iter();
    for interface in interfaces.filter(|interface| interface.owner != Owner::Gateway) {
        // The programs find the host under the number of the ingress network, also in a swarm that
        // has none.
        let of_host = (interface.owner == Owner::Host).then_some(INGRESS_VNI);
        let Some(vni) = of_host.or_else(|| view.vni_of(interface)) else {
            continue; // the last task on this network is being removed, and its assignment has gone already
        };
        local_endpoint(view, interface, vni, maps);
        sources(view, interface, maps);
    }
}

/// Containers share the ingress network and the node-local one without having been put there, so
/// none of them routes for the others.
fn router(has_net_admin: bool, vni: u32) -> u32 {
    flag(
        has_net_admin && ![INGRESS_VNI, LOCAL_VNI].contains(&vni),
        ROUTER,
    )
}

fn family(address: Ipv4Addr) -> u32 {
    flag(is_placeholder(address), ENDPOINT_IPV6_ONLY)
}

/// The identity of an interface, and its policies for both directions.
fn policies(view: &View<'_>, interface: &LocalInterface) -> [u32; 3] {
    let service = match &interface.owner {
        Owner::Host | Owner::Gateway => return [PEER_NODES, 0, 0],
        Owner::Task(id) => view.tasks.get(id).map(|task| &task.service),
        Owner::Container(_) => None,
    };
    let all = &view.policies;
    let internal = service.filter(|_| only_replies(view, interface));
    let internal = internal.map(|id| all.number(Scope::Internal(id)));
    let own = || service.map_or(0, |id| all.number(Scope::Egress(id)));
    [
        all.identity(service),
        all.number(Scope::Incoming(service, interface.network.as_ref())),
        internal.filter(|number| *number != 0).unwrap_or_else(own),
    ]
}

/// Whether an interface is there only for the published ports of a task on internal networks.
fn only_replies(view: &View<'_>, interface: &LocalInterface) -> bool {
    let Owner::Task(id) = &interface.owner else {
        return false;
    };
    let task = view.tasks.get(id);
    !view.is_internal(interface) && task.is_some_and(|task| is_internal(view.assignments, task))
}

/// Who an owner is in the traffic matrix.
fn party_of(view: &View<'_>, owner: &Owner) -> u32 {
    match owner {
        Owner::Host | Owner::Gateway => party::of_node(&view.facts.node),
        Owner::Container(id) => party::of_container(id),
        Owner::Task(id) => {
            (view.tasks.get(id)).map_or(PARTY_UNKNOWN, |task| party::of_service(&task.service))
        }
    }
}

/// Whether a task is on a network that keeps its members apart.
fn is_isolated(view: &View<'_>, owner: &Owner) -> bool {
    let Owner::Task(id) = owner else {
        return false;
    };
    let mut attachments = view
        .tasks
        .get(id)
        .into_iter()
        .flat_map(|it| &it.attachments);
    attachments.any(|it| view.policies.isolates(&it.network))
}

fn is_waking(view: &View<'_>, owner: &Owner) -> bool {
    let Owner::Task(id) = owner else {
        return false;
    };
    (view.tasks.get(id)).is_some_and(|task| view.policies.is_waking(&task.service))
}

/// Whether an interface has no connections with the other containers of its local network: it is a
/// [gateway service](super::GATEWAY_PREFIX), or the network forbids them.
fn is_alone(view: &View<'_>, interface: &LocalInterface) -> bool {
    let Owner::Task(id) = &interface.owner else {
        let settings = interface.standalone.as_ref();
        return interface.network.is_none() && settings.is_some_and(|it| it.is_isolated);
    };
    let has_networks = || (view.tasks.get(id)).is_some_and(|it| !it.attachments.is_empty());
    interface.network.is_none() && has_networks()
}

pub(super) fn local_endpoint(
    view: &View<'_>,
    interface: &LocalInterface,
    vni: u32,
    maps: &mut DesiredMaps,
) {
    let is_host = matches!(interface.owner, Owner::Host | Owner::Gateway);
    let flags = flag(is_host, ENDPOINT_HOST) | router(interface.has_net_admin, vni);
    let [identity, policy, egress_policy] = policies(view, interface);
    // Members of an isolated network must not meet on the ingress network instead.
    let is_restricted = vni == INGRESS_VNI && is_isolated(view, &interface.owner);
    let is_alone = is_alone(view, interface);
    let addr = Addr::from(interface.address);
    let chosen = interface.standalone.as_ref().and_then(|own| own.mac);
    let mac = chosen.unwrap_or_else(|| mac::of(interface.address.octets()));
    let (ifindex, party) = (interface.ifindex, party_of(view, &interface.owner));
    let endpoint = EndpointValue {
        ifindex,
        flags: flags
            | flag(policy | egress_policy != 0, ENDPOINT_PROTECTED)
            | flag(is_restricted || is_alone, ENDPOINT_RESTRICTED)
            | flag(vni == INGRESS_VNI && !is_host, ENDPOINT_PUBLISHED_ONLY)
            | flag(is_waking(view, &interface.owner), ENDPOINT_WAKING)
            | family(interface.address),
        mac,
        identity,
        party,
        other: interface.ipv6.map_or(Addr::NONE, |it| it.address.into()),
        ..EndpointValue::default()
    };
    maps.endpoints.insert(EndpointKey { vni, addr }, endpoint);
    let value = InterfaceValue {
        vni,
        flags: flags
            | flag(view.is_internal(interface), INTERNAL)
            | flag(is_alone || only_replies(view, interface), ISOLATED)
            | flag(interface.has_net_admin, NET_ADMIN),
        addr,
        gateway: Addr::from(interface.gateway),
        netmask: addr.netmask(interface.subnet.prefix_len),
        mac,
        name_be: addr.to_be32(),
        identity,
        party,
        policy,
        egress_policy,
        netns_id: interface.netns_id.unwrap_or(u32::MAX),
        snat_addr: interface.snat_addr(false),
        netns_cookie: u32::try_from(interface.netns & u64::from(u32::MAX)).unwrap_or_default(),
        ..InterfaceValue::default()
    };
    maps.interfaces.insert(InterfaceKey::v4(ifindex), value);
    if interface.owner == Owner::Host {
        maps.interfaces.insert(InterfaceKey::v4(0), value);
    }
    let own =
        (view.facts.interfaces.iter()).filter(|other| !is_host && other.owner == interface.owner);
    for subnet in own.flat_map(LocalInterface::subnets) {
        let key = AllowedKey::subnet(
            task_subnets(ifindex),
            subnet.network().into(),
            subnet.prefix_len(),
        );
        maps.allowed.insert(key, AllowedValue::default());
    }
}

/// The addresses of the owner's other interfaces, from which it may send as well.
fn sources(view: &View<'_>, interface: &LocalInterface, maps: &mut DesiredMaps) {
    let ifindex = interface.ifindex;
    let all = view.facts.interfaces.iter();
    for sibling in all.filter(|other| other.owner == interface.owner && other.ifindex != ifindex) {
        let Some(vni) = view.vni_of(sibling) else {
            continue;
        };
        for addr in sibling.addresses().map(Addr::from) {
            maps.sources
                .insert(SourceKey { ifindex, addr }, SourceValue { vni });
        }
    }
}

/// The entry of an endpoint on another node. `identity` is that of its service.
pub(super) fn remote_endpoint(
    endpoint: &EndpointInfo,
    network: &NetworkAllocation,
    node: &Peer,
    identity: u32,
) -> EndpointValue {
    let (vni, address, is_host) = (network.vni, endpoint.address, endpoint.task.is_none());
    let ipv6 = network.ipv6_link(address, endpoint.ipv6);
    EndpointValue {
        node: Addr::from(node.data_path_addr),
        flags: flag(is_host, ENDPOINT_HOST) | router(endpoint.has_net_admin, vni) | family(address),
        mac: mac::of(address.octets()),
        // A node sends for its tasks, too, and has checked the policy for them.
        identity: if is_host { PEER_NODES } else { identity },
        party: party::of_endpoint(endpoint),
        other: ipv6.map_or(Addr::NONE, |it| it.address.into()),
        ..EndpointValue::default()
    }
}
