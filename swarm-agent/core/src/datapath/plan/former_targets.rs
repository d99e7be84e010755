//! The entries that lead a published port to the target of an outdated task, after an update has
//! given that port another target.

use swarm_abi::maps::{FORMER_TARGETS, RuleKey, RuleValue, Traffic};
use swarm_model::assignments::EndpointInfo;

use super::draft::Draft;
use crate::datapath::desired::port_key;

/// Replaces the entries of an endpoint that has changed.
pub(super) fn follow(old: Option<&EndpointInfo>, new: Option<&EndpointInfo>, draft: &mut Draft) {
    for (key, _target) in old.into_iter().flat_map(entries) {
        draft.set(|maps| &mut maps.policy_rules, key, None);
    }
    for (key, target) in new.into_iter().flat_map(entries) {
        draft.set(|maps| &mut maps.policy_rules, key, Some(target));
    }
}

fn entries(endpoint: &EndpointInfo) -> impl Iterator<Item = (RuleKey, RuleValue)> {
    endpoint.former_targets.iter().filter_map(|port| {
        let published = port_key(port.protocol, port.published_port)?;
        let key = RuleKey {
            prefix_len: Traffic::BITS,
            traffic: Traffic {
                policy: FORMER_TARGETS,
                peer: u32::from_ne_bytes(endpoint.address.octets()),
                pad: 0,
                proto: published.proto,
                port_be: published.port_be,
            },
        };
        let rule = port.target_port.to_be().into();
        Some((key, RuleValue { rule }))
    })
}
