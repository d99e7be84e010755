//! The invariants, one per file, and the `history` of a run that they check. A failed check returns
//! a message; the history keeps the first.

pub(crate) mod acknowledged_writes_stay;
pub(crate) mod addresses_are_unique;
pub(crate) mod allocated_is_live;
pub(crate) mod assignments_are_monotonic;
pub(crate) mod history;
pub(crate) mod linearizable;
pub(crate) mod moves_end;
pub(crate) mod one_leader;
pub(crate) mod one_writable_copy;
pub(crate) mod promises;
pub(crate) mod reachable_nodes_stay_up;
pub(crate) mod removed_nodes_rejected;
pub(crate) mod resumed_equals_snapshot;
pub(crate) mod same_state;
pub(crate) mod scheduling;
pub(crate) mod secrets_do_not_leak;
pub(crate) mod services_run;
pub(crate) mod stopped_get_no_traffic;
pub(crate) mod volume_writes_stay;
