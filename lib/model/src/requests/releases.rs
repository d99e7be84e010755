//! The requests about the history of a stack, and their replies.

use alloc::{string::String, vec::Vec};

use crate::{time::Timestamp, types::ReleaseOutcome};

/// A release as users see it. No text has a value that could be a password.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReleaseRow {
    /// Its number.
    pub number: u64,
    /// When it began.
    pub at: Timestamp,
    /// Its author, or empty if that is not known.
    pub author: String,
    /// How it has ended. In the history of a service, only that service counts.
    pub outcome: ReleaseOutcome,
    /// The release to which it has rolled the stack back.
    pub restores: Option<u64>,
    /// Whether a rollback of the stack returns to it. In the history of a service: whether it is the last
    /// one that has worked and differs from the present state.
    pub is_target: bool,
    /// The services that it has changed.
    pub changes: Vec<ReleaseChange>,
}

/// See [`crate::types::Revision`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReleaseChange {
    /// The service's name.
    pub service: String,
    /// The change in a few words.
    pub summary: String,
    /// The change as the lines of a plan.
    pub details: Vec<String>,
}

/// A release that a client has opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenedRelease {
    /// Its number. 0 while the swarm keeps no history.
    pub number: u64,
}

/// The rollback of a stack.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StackRollback {
    /// The stack's name.
    pub stack: String,
    /// The release to return to. `None` means the last completed one before the present.
    pub to: Option<u64>,
    /// Whether the services are removed that this release did not have.
    pub prune: bool,
    /// Whether only the plan is wanted.
    pub dry_run: bool,
    /// The token of the plan that the rollback must follow, or empty.
    pub token: String,
}
