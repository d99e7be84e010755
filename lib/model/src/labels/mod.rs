//! Labels that configure features for which Docker has no option. Every client can set labels.
//!
//! | module | subject |
//! |---|---|
//! | `table` | every `swarm.*` label, with its kinds of object and its parser |
//! | `review` | what is refused, and what gets a warning |
//! | `near_miss` | the labels that an unknown name may stand for |
//! | `spellings` | the values that the previous release cannot read |
//! | `traffic`, `policy`, `volume`, `backup`, `node_wait`, `cron`, `rebalance`, `sleep`, `start` | what the values mean |

pub mod backup;
pub mod cron;
pub mod ingress_address;
mod near_miss;
pub mod node_wait;
pub mod policy;
pub mod rebalance;
pub mod review;
pub mod sleep;
pub(crate) mod spellings;
pub mod start;
pub mod table;
#[cfg(test)]
mod tests;
pub mod traffic;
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

/// What agents get of a service's labels.
pub fn in_force_for_agents(service: &Service) -> Labels {
    for_agents(&in_force(service))
}

/// Those labels of a service that agents get. Agents of earlier releases would take
/// [`traffic::is_per_packet`] for a mistake, and close the service's ports. They translate each
/// packet anyway.
fn for_agents(all: &Labels) -> Labels {
    let mut ours = traffic::labels(all);
    ours.retain(|name, value| !traffic::says_per_packet((name, value)));
    let policies = all.iter().filter(|(name, _)| policy::is_label(name));
    ours.extend(policies.map(|(name, value)| (name.clone(), value.clone())));
    spellings::respell_for_agents(&mut ours);
    policy::domain::remove_domains(&mut ours);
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
