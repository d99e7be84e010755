//! Labels that configure features for which Docker has no option. Every client can set labels.

pub mod node_wait;
pub mod traffic;
