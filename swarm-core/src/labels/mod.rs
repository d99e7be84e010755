//! TODO

pub mod node_wait;
pub mod traffic;
