//! Labels that configure features for which Docker has no option. Every client can set labels.
//!
//! | module | subject |
//! |---|---|
//! | `table` | every `swarm.*` label, with its kinds of object and its parser |
//! | `review` | what is refused, and what gets a warning |
//! | `restrictions` | the allow lists and policies that a deployment or a rollback keeps |
//! | `near_miss` | the labels that an unknown name may stand for |
//! | `traffic`, `policy`, `volume`, `backup`, `node_wait`, `cron`, `rebalance`, `sleep`, `start`, `update` | what the values mean |

pub mod backup;
pub mod cron;
pub mod ingress_address;
mod near_miss;
pub mod node_wait;
pub mod policy;
pub mod rebalance;
pub mod restrictions;
pub mod review;
pub mod sleep;
pub mod start;
pub mod table;
#[cfg(test)]
mod tests;
pub mod traffic;
pub mod update;
pub mod volume;

use alloc::borrow::Cow;

use crate::types::{Labels, Service};

/// The labels that apply to a service's traffic. While a rollout waits, the earlier tasks serve on
/// the earlier ports, so they keep the restrictions that it drops.
pub fn in_force(service: &Service) -> Cow<'_, Labels> {
    let wanted = &service.spec.annotations.labels;
    let Some(earlier) = service.spec_in_force() else {
        return Cow::Borrowed(wanted);
    };
    let mut labels = traffic::dropped_lists(&earlier.annotations.labels, &service.spec);
    labels.extend(policy::dropped_rules(&earlier.annotations.labels, wanted));
    labels.extend(wanted.clone());
    Cow::Owned(labels)
}

/// Those labels of a service that agents get.
pub fn in_force_for_agents(service: &Service) -> Labels {
    let all = in_force(service);
    let mut ours = traffic::labels(&all);
    // An agent of 0.6.0 would close the ports of a service with a label that it does not know.
    ours.remove(traffic::STOP_DELAY);
    let policies = all.iter().filter(|(name, _)| policy::is_label(name));
    ours.extend(policies.map(|(name, value)| (name.clone(), value.clone())));
    ours
}

/// See [`crate::assignments::ServiceInfo::policy_with_domains`].
pub fn policy_with_domains(service: &Service) -> Labels {
    let all = in_force(service);
    let has_domains = policy::has_domains(&all);
    let ours = all
        .iter()
        .filter(|it| has_domains && policy::is_label(it.0));
    ours.map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}
