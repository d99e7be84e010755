//! The entries of `ipsec`. A trie finds one prefix, and a policy has two. So each address that the
//! node may have on its side gets entries of its own, one for each remote subnet, with the policies
//! of that subnet and of those around it.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{cmp::Reverse, net::IpAddr};

use ipnet::IpNet;
use swarm_abi::maps::{
    IPSEC_IN, IPSEC_KERNEL, IPSEC_OUT, IPSEC_SELECTORS, IpsecEnds, IpsecKey, IpsecPolicy,
    IpsecSelector, IpsecValue,
};

use crate::datapath::desired::DesiredMaps;

/// Adds the entries. `maps` has the addresses of this node and of the others already.
pub(super) fn plan_ipsec(policies: &[IpsecPolicy], maps: &mut DesiredMaps) {
    if policies.is_empty() {
        return;
    }
    let own: BTreeSet<IpAddr> = (maps.local_addresses.keys().map(|it| it.addr.into())).collect();
    // With DSR, replies leave from the address of another node.
    let others = maps.nodes.keys().filter(|it| !it.at.addr.is_none());
    let mut senders = own.clone();
    senders.extend(others.map(|it| IpAddr::from(it.at.addr)));
    for (direction, addresses) in [(IPSEC_IN, own), (IPSEC_OUT, senders)] {
        for local in addresses {
            maps.ipsec.extend(entries(policies, direction, local));
        }
    }
}

fn subnet((address, prefix_len): (IpAddr, u8)) -> Option<IpNet> {
    Some(IpNet::new(address, prefix_len).ok()?.trunc())
}

fn entries(policies: &[IpsecPolicy], direction: u32, local: IpAddr) -> Vec<(IpsecKey, IpsecValue)> {
    let mut by_remote: BTreeMap<IpNet, Vec<&IpsecPolicy>> = BTreeMap::new();
    for policy in policies.iter().filter(|it| it.direction == direction) {
        if subnet(policy.local).is_some_and(|it| it.contains(&local))
            && let Some(remote) = subnet(policy.remote)
        {
            by_remote.entry(remote).or_default().push(policy);
        }
    }
    let entry = |remote: &IpNet| {
        let around = core::iter::successors(Some(*remote), IpNet::supernet);
        let found = around.filter_map(|it| by_remote.get(&it)).flatten();
        let key = IpsecKey {
            prefix_len: IpsecEnds::BITS - u32::from(remote.max_prefix_len() - remote.prefix_len()),
            ends: IpsecEnds {
                direction,
                local: local.into(),
                remote: remote.network().into(),
            },
        };
        (key, value(found.copied().collect()))
    };
    by_remote.keys().map(entry).collect()
}

/// The selectors in the order in which they apply. The kernel decides for those that do not fit.
fn value(mut policies: Vec<&IpsecPolicy>) -> IpsecValue {
    policies.sort_by_key(|it| (it.priority, Reverse(it.selector.action)));
    let selects_all = |it: &IpsecSelector| it.proto == 0 && it.masks_be == [0; 2];
    let mut selectors: Vec<IpsecSelector> = policies.iter().map(|it| it.selector).collect();
    if let Some(last) = selectors.iter().position(selects_all) {
        selectors.truncate(last + 1);
    }
    if selectors.len() > IPSEC_SELECTORS {
        selectors.truncate(IPSEC_SELECTORS - 1);
        selectors.push(IpsecSelector {
            action: IPSEC_KERNEL,
            ..IpsecSelector::default()
        });
    }
    let mut value = IpsecValue::default();
    for (place, selector) in value.selectors.iter_mut().zip(selectors) {
        *place = selector;
    }
    value
}

#[cfg(test)]
mod tests {
    use swarm_abi::maps::{IPSEC_BYPASS, IPSEC_REQUIRED};

    use super::*;

    const LOCAL: &str = "192.0.2.1";

    fn policy(local: &str, remote: &str, priority: u32, port: u16, action: u8) -> IpsecPolicy {
        let parse = |text: &str| {
            let subnet: IpNet = text.parse().unwrap();
            (subnet.addr(), subnet.prefix_len())
        };
        IpsecPolicy {
            direction: IPSEC_IN,
            local: parse(local),
            remote: parse(remote),
            priority,
            selector: IpsecSelector {
                ports_be: [port.to_be(), 0],
                masks_be: [if port == 0 { 0 } else { u16::MAX }, 0],
                action,
                ..IpsecSelector::default()
            },
        }
    }

    /// As the programs find it.
    fn action(policies: &[IpsecPolicy], remote: &str, port: u16) -> u8 {
        let remote: IpAddr = remote.parse().unwrap();
        let mut all = entries(policies, IPSEC_IN, LOCAL.parse().unwrap());
        all.retain(|(key, _)| {
            let bits = u8::try_from(key.prefix_len + 32 - IpsecEnds::BITS).unwrap();
            (subnet((key.ends.remote.into(), bits)).unwrap()).contains(&remote)
        });
        let longest = all.iter().max_by_key(|(key, _)| key.prefix_len);
        let mut selectors = longest.into_iter().flat_map(|(_, it)| it.selectors);
        let found = selectors.find(|it| it.selects(17, [port.to_be(), 9]));
        found.map_or(IPSEC_BYPASS, |it| it.action)
    }

    #[test]
    fn the_policy_with_the_lowest_priority_applies_whatever_its_prefix() {
        let policies = [
            policy("0.0.0.0/0", "0.0.0.0/0", 1, 1701, IPSEC_REQUIRED),
            policy("192.0.2.0/24", "10.0.0.0/8", 5, 0, IPSEC_REQUIRED),
            policy("192.0.2.1/32", "10.1.0.0/16", 2, 0, IPSEC_BYPASS),
            policy("192.0.2.1/32", "10.2.0.0/16", 9, 0, IPSEC_BYPASS),
            policy("192.0.2.2/32", "172.16.0.0/12", 0, 0, IPSEC_REQUIRED),
            policy("::/0", "::/0", 0, 0, IPSEC_REQUIRED),
        ];
        for (remote, port, expected) in [
            ("198.51.100.1", 80, IPSEC_BYPASS),
            ("198.51.100.1", 1701, IPSEC_REQUIRED),
            ("10.0.0.1", 80, IPSEC_REQUIRED),
            ("10.1.0.1", 80, IPSEC_BYPASS),
            ("10.1.0.1", 1701, IPSEC_REQUIRED),
            ("10.2.0.1", 80, IPSEC_REQUIRED),
            ("172.16.0.1", 80, IPSEC_BYPASS),
        ] {
            assert_eq!(action(&policies, remote, port), expected, "{remote}:{port}");
        }
    }

    #[test]
    fn the_kernel_decides_for_selectors_that_do_not_fit() {
        let of_port = |port| {
            policy(
                "0.0.0.0/0",
                "10.0.0.0/8",
                port,
                1 + u16::try_from(port).unwrap(),
                IPSEC_REQUIRED,
            )
        };
        let policies: Vec<_> = (0..20).map(of_port).collect();
        assert_eq!(action(&policies, "10.0.0.1", 7), IPSEC_REQUIRED);
        assert_eq!(action(&policies, "10.0.0.1", 20), IPSEC_KERNEL);
    }
}
