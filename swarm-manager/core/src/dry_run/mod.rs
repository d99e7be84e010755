//! Dry runs: requests and the leader's controllers run on a copy of the store, so the result is what
//! would happen if nothing else changes and every task starts.
//!
//! | module | subject |
//! |---|---|
//! | `preview` | `service create --dry-run`: where the tasks would run |
//! | `plan` | the requests of a deployment |
//! | `outcome` | what has become of a service's tasks |
//! | `data` | the warnings about volumes that need no rollout |
//! | `world` | the copy, its leader and its agents |

mod data;
mod outcome;
mod plan;
mod preview;
#[cfg(test)]
mod tests;
mod world;

pub use plan::{Manager, plan_deployment, plan_rollback};
pub use preview::preview_service;

/// Tasks that one dry run places at most. A user could ask for billions.
const MAX_TASKS: u64 = 10_000;
