//! What the host has and the agent only reads: resources and their use, interfaces, routes and
//! bound ports.

pub(crate) mod container_usage;
mod cpu_ticks;
pub(crate) mod devices;
pub(crate) mod disk;
pub(crate) mod facts;
pub(crate) mod findings;
pub(crate) mod firewall;
pub(crate) mod freezer;
pub(crate) mod health;
pub(crate) mod interfaces;
pub(crate) mod port_conflicts;
pub(crate) mod route;
pub(crate) mod rules;
pub(crate) mod usage;
