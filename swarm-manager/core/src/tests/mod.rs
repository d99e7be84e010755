//! Tests of `swarm-model` that need a leader to make their state.

mod feature_level;
mod port_conflicts;
mod store;
mod store_size;
