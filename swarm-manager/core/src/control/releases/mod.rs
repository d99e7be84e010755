//! The histories of stacks, see [`swarm_model::types::Release`].
//!
//! | module | subject |
//! |---|---|
//! | `history` | reads one: the state after each release, its outcome, and the target of a rollback |
//! | `record` | adds the changes of a transaction, and prunes |
//! | `rollback` | turns a release into a deployment |

mod history;
mod record;
mod rollback;
#[cfg(test)]
mod tests;

pub use history::{service_history, stack_history};
pub use record::{close_release, open_release, record_releases};
pub use rollback::{Rollback, restored_spec, stack_rollback};
