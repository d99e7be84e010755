//! The entries of `policy_rules` and `policy_ranges`.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format, vec,
    vec::Vec,
};

use ipnet::IpNet;
use swarm_abi::{
    allow_list::AllowedKey,
    hdr::ipproto,
    maps::{
        FIRST_RULE, HELD_PORTS, PEER_ANY, PEER_AUDIT, PEER_NODES, PEER_OUTSIDE, PUBLISHED_TARGETS,
        RULE_AUDITED, RULE_HAS_GRANTS, RangeValue, RuleKey, RuleValue, Traffic,
    },
};
use swarm_model::{
    hash,
    id::ServiceId,
    labels::policy::{Policy, Ports, Selector},
    types::Protocol,
};

use super::{Policies, RANGES, rule_number};
use crate::datapath::{
    desired::{DesiredMaps, flag},
    numbers::numbers_in,
};

/// Adds the rules of all policies.
pub(in crate::datapath) fn plan_policies(policies: &Policies<'_>, maps: &mut DesiredMaps) {
    port_list(policies, PUBLISHED_TARGETS, &policies.targets, maps);
    port_list(policies, HELD_PORTS, &policies.held_ports, maps);

    let services = selected_services(policies);
    for (number, policy) in policies.numbered.values() {
        let ranges = ranges(policy);
        for (range, peer) in &ranges {
            let key = AllowedKey::subnet(*number, range.network().into(), range.prefix_len());
            maps.policy_ranges.insert(key, RangeValue { peer: *peer });
        }
        let mut admit = |peer, ports, rule| {
            for key in keys(*number, peer, ports) {
                maps.policy_rules.entry(key).or_insert(RuleValue { rule });
            }
        };
        for rule in &policy.rules {
            for peer in peers(&services, &ranges, &rule.selector) {
                admit(peer, rule.ports, rule_number(&rule.name));
            }
        }
        let otherwise = flag(policy.is_audited, RULE_AUDITED)
            | flag(policy.domains().next().is_some(), RULE_HAS_GRANTS);
        if otherwise != 0 {
            admit(PEER_AUDIT, Ports::All, otherwise);
        }
    }
}

/// Adds TCP ports of services to a list that stands in place of a policy. A port range takes few
/// entries.
fn port_list(
    policies: &Policies<'_>,
    list: u32,
    services: &BTreeMap<&ServiceId, BTreeSet<u16>>,
    maps: &mut DesiredMaps,
) {
    for (service, targets) in services {
        let (peer, targets) = (policies.identity(Some(service)), Vec::from_iter(targets));
        for run in targets.chunk_by(|port, next| **next - **port == 1) {
            let ports = Ports::Range {
                first: *run[0],
                last: *run[run.len() - 1],
                protocol: Some(Protocol::Tcp),
            };
            let keys = keys(list, peer, ports).into_iter();
            (maps.policy_rules).extend(keys.map(|key| (key, RuleValue { rule: FIRST_RULE })));
        }
    }
}

/// The numbers of the services that each rule's selector names.
type Selected<'p> = BTreeMap<&'p Selector, Vec<u32>>;

/// One pass over the services serves all rules.
fn selected_services<'p>(policies: &'p Policies<'_>) -> Selected<'p> {
    let rules = policies.numbered.values().flat_map(|(_, it)| &it.rules);
    let mut selected: Selected<'p> = rules.map(|rule| (&rule.selector, Vec::new())).collect();
    for (id, peer) in &policies.identities {
        let Some(service) = policies.selectable(id) else {
            continue;
        };
        let named = [
            Selector::Service(service.name.into()),
            Selector::Stack(service.stack.into()),
        ];
        let labels = service.labels.iter().copied().map(Selector::Label);
        for selector in named.into_iter().chain(labels) {
            if let Some(peers) = selected.get_mut(&selector) {
                peers.push(*peer);
            }
        }
    }
    selected
}

/// The address ranges of a policy, each with its number as a peer.
fn ranges(policy: &Policy) -> BTreeMap<IpNet, u32> {
    let ranges = policy.rules.iter().filter_map(|rule| {
        let Selector::Range(range) = rule.selector else {
            return None;
        };
        Some((range, hash::of_bytes(&[format!("{range}").as_bytes()])))
    });
    numbers_in(RANGES, ranges)
}

/// The programs find only the smallest range around an address, so that one gets the rules of the
/// larger ones as well.
fn peers(services: &Selected<'_>, ranges: &BTreeMap<IpNet, u32>, selector: &Selector) -> Vec<u32> {
    match selector {
        Selector::Any => vec![PEER_ANY],
        Selector::Outside => vec![PEER_OUTSIDE],
        Selector::Nodes => vec![PEER_NODES],
        Selector::Domain(_) => Vec::new(), // the resolver writes its grants
        Selector::Range(outer) => {
            let inside = ranges
                .range(outer..)
                .take_while(|(it, _)| outer.contains(*it));
            inside.map(|(_, peer)| *peer).collect()
        }
        Selector::Service(_) | Selector::Stack(_) | Selector::Label(_) => {
            services.get(selector).cloned().unwrap_or_default()
        }
    }
}

/// The prefixes that make up these ports.
pub(super) fn keys(policy: u32, peer: u32, ports: Ports) -> Vec<RuleKey> {
    let key = |prefix_len, proto, port: u16| RuleKey {
        prefix_len,
        traffic: Traffic {
            policy,
            peer,
            pad: 0,
            proto,
            port_be: port.to_be(),
        },
    };
    let (first, last, protocol) = match ports {
        Ports::All => return vec![key(Traffic::PEER_BITS, 0, 0)],
        Ports::Icmp => return vec![key(Traffic::PROTO_BITS, ipproto::ICMP, 0)],
        Ports::Range {
            first,
            last,
            protocol,
        } => (first, last, protocol),
    };
    let mut keys = Vec::new();
    let mut next = Some(first);
    while let Some(port) = next.filter(|port| *port <= last) {
        let free_bits = port
            .trailing_zeros()
            .min((u32::from(last - port) + 1).ilog2());
        for (name, proto) in [(Protocol::Tcp, ipproto::TCP), (Protocol::Udp, ipproto::UDP)] {
            if protocol.is_none_or(|it| it == name) {
                keys.push(key(Traffic::BITS - free_bits, proto, port));
            }
        }
        next = u16::try_from(u32::from(port) + (1 << free_bits)).ok();
    }
    keys
}
