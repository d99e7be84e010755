//! Loads the eBPF programs and attaches them to interfaces and to the cgroup.

pub(crate) mod links;
pub(crate) mod loader;
pub(crate) mod sizes;
pub(crate) mod tables;
