//! The agent's command line: its subcommands, and the commands that an operator runs beside it.

pub(crate) mod check;
pub(crate) mod datapath;
pub(crate) mod from_container;
