//! What a node contributes to the list of problems: the faults that only its agent can see, and the
//! state of the managers while they have no leader.

mod health;
mod host;
mod identity;
mod leaderless;
mod logged;
mod paths;
#[cfg(test)]
mod tests;
mod tunnels;

pub use health::{ProbeRecord, Space, full_disk, may_report_gone};
pub use host::{DENIAL_WINDOW, bounded, denials, overdue_certificate};
pub use identity::{duplicate, unauthenticated};
pub use leaderless::{unavailable, without_leader};
pub use logged::{LoggedWarnings, Sequel};
pub use paths::{PathMonitor, Probe};
pub use tunnels::TunnelMonitor;
