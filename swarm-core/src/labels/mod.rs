//! Labels that configure features for which Docker has no option. Every client can set labels.
//!
//! | module | subject |
//! |---|---|
//! | `table` | every `swarm.*` label, with its kinds of object and its parser |
//! | `review` | what is refused, and what gets a warning |
//! | `near_miss` | the labels that an unknown name may stand for |
//! | `traffic`, `policy`, `volume`, `node_wait` | what the values mean |

mod near_miss;
pub mod node_wait;
pub mod policy;
pub mod review;
pub mod table;
#[cfg(test)]
mod tests;
pub mod traffic;
pub mod volume;

use crate::model::Labels;

/// Those labels of a service that agents get. Agents of earlier releases would take
/// [`traffic::is_per_packet`] for a mistake, and close the service's ports. They translate each
/// packet anyway.
pub fn for_agents(all: &Labels) -> Labels {
    let mut ours = traffic::labels(all);
    ours.retain(|name, value| !traffic::says_per_packet((name, value)));
    let policies = all.iter().filter(|(name, _)| policy::is_label(name));
    ours.extend(policies.map(|(name, value)| (name.clone(), value.clone())));
    ours
}
