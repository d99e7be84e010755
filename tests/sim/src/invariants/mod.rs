//! The invariants, one per file. A failed check gives a message; the history keeps the first.

pub(crate) mod acknowledged_writes_stay;
pub(crate) mod addresses_are_unique;
pub(crate) mod agents_move_forward;
pub(crate) mod allocated_is_live;
pub(crate) mod heard_are_not_down;
pub(crate) mod linearizable;
pub(crate) mod one_leader;
pub(crate) mod removed_are_unheard;
pub(crate) mod same_state;
pub(crate) mod secrets_stay;
pub(crate) mod services_run;
pub(crate) mod stopped_get_no_traffic;
