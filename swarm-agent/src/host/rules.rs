//! Reads the host's network together with the rules of its owner: those that the programs apply,
//! and those that they bypass.

use std::net::IpAddr;

use swarm_abi::maps::{IPSEC_BYPASS, IPSEC_OUT, IpsecPolicy};
use swarm_agent_core::datapath::{HostNetwork, HostRules, RoutingRule, RuleInput};
use swarm_agent_net::{
    NetError, Netlink,
    netlink::{link::Link, rules::Rule, xfrm},
    sandbox::is_overlay_interface,
    sysctl,
};
use swarm_model::host_routes;

use super::{
    interfaces::{self, is_nat_bridge},
    route,
};

/// What the host has now; `own` is its address for packets between nodes.
pub(crate) async fn read(netlink: &Netlink, own: IpAddr) -> Result<HostNetwork, NetError> {
    let links = netlink.links().await?;
    let mut network = interfaces::classify(&links, &netlink.addresses().await?, own);
    select_sources(&mut network, &links).await;
    // Clients outside are served without the routes, so the data path does not wait for them.
    match route::read(netlink).await {
        Ok(routes) => {
            let outside = route::outside(&routes, &links).into_iter();
            network.routes = host_routes::summarise(outside.map(|(subnet, _)| subnet).collect());
            // Several nodes share such an address, so it is neither reported nor a source for SNAT.
            network.addresses.extend(route::local_addresses(&routes));
        }
        Err(error) => {
            tracing::warn!(%error, "cannot read the host's routes; new networks may overlap them");
        }
    }
    network.ipsec = xfrm::policies().await?;
    let nics = network.nics.iter().filter(|nic| !nic.is_wireguard);
    let nics = nics.filter_map(|nic| Some((nic, links.iter().find(|it| it.index == nic.ifindex)?)));
    let nics: Vec<_> = nics.filter(|(_, it)| !is_nat_bridge(&it.name)).collect();
    let addressed = nics.iter().filter(|(nic, _)| nic.address.is_some());
    let names = addressed.clone().map(|(_, link)| link.name.clone());
    let mut filtered_interfaces = Vec::new();
    for (_, link) in &nics {
        if has_foreign_filter(netlink, link).await {
            filtered_interfaces.push(link.name.clone());
        }
    }
    network.rules = HostRules {
        routing: netlink.rules().await.iter().map(routing_rule).collect(),
        strict_interfaces: names.filter(|name| is_strict(name)).collect(),
        is_multihomed: addressed.count() > 1,
        filtered_interfaces,
        cannot_forward_ipv6: network.ipsec.iter().any(sends_ipv6) && !can_forward_ipv6(),
    };
    Ok(network)
}

/// Gives each NIC the addresses that SNAT uses before Linux 6.7, whose FIB lookup names no source.
async fn select_sources(network: &mut HostNetwork, links: &[Link]) {
    for nic in &mut network.nics {
        let Some(link) = links.iter().find(|it| it.index == nic.ifindex) else {
            continue;
        };
        for like in [nic.address.map(IpAddr::V4), nic.ipv6.map(IpAddr::V6)]
            .into_iter()
            .flatten()
        {
            let selected = route::source_through(&link.name, like).await;
            match selected.filter(|ip| network.addresses.iter().any(|it| it.0 == *ip)) {
                Some(IpAddr::V4(ip)) => nic.address = Some(ip),
                Some(IpAddr::V6(ip)) => nic.ipv6 = Some(ip),
                None => {}
            }
        }
    }
}

fn routing_rule(rule: &Rule) -> RoutingRule {
    let input = |name: &str| match name {
        "lo" => Some(RuleInput::Loopback),
        _ => (is_overlay_interface(name) || is_nat_bridge(name)).then_some(RuleInput::Containers),
    };
    RoutingRule {
        priority: rule.priority,
        is_inverted: rule.is_inverted,
        table: rule.table,
        has_mark: rule.mark != 0,
        has_tos: rule.tos != 0,
        input: rule.input.as_deref().and_then(input),
    }
}

/// Before Linux 6.6 our own programs are filters with priority 1. An interface may be gone by now.
async fn has_foreign_filter(netlink: &Netlink, link: &Link) -> bool {
    let filters = netlink.ingress_filters(link.index).await;
    (filters.iter().flatten()).any(|(priority, kind)| (*priority, kind.as_str()) != (1, "bpf"))
}

/// The kernel takes the higher of the two settings, and 2 is the loose filter.
fn is_strict(interface: &str) -> bool {
    let setting = |name: &str| sysctl::read(&format!("net/ipv4/conf/{name}/rp_filter")).ok();
    setting("all").max(setting(interface)).as_deref() == Some("1")
}

fn sends_ipv6(policy: &IpsecPolicy) -> bool {
    policy.direction == IPSEC_OUT
        && policy.local.0.is_ipv6()
        && policy.selector.action != IPSEC_BYPASS
}

fn can_forward_ipv6() -> bool {
    sysctl::read("net.ipv6.conf.lo.force_forwarding").is_ok()
        || sysctl::read("net.ipv6.conf.all.forwarding").is_ok_and(|it| it != "0")
}
