//! The subcommands that build a tool of `tests/` or `swarm-testkit` and then run it.

pub(crate) mod bench;
mod chart;
pub(crate) mod compat;
pub(crate) mod demo;
pub(crate) mod fuzz;
mod instructions;
pub(crate) mod sim;
pub(crate) mod soak;
