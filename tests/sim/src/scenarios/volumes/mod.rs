//! The actors of a run with volumes: `stack` has the services, `operator` changes them and moves
//! their data, and `move_faults` aims faults at the phases of moves.

pub(crate) mod move_faults;
pub(crate) mod operator;
mod stack;
