//! The rules for a network's specification. The crate's root re-exports each public module.

pub mod exposure;
mod families;
pub mod host_routes;
pub mod network_options;
pub mod sub_interface;
