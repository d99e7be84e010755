//! The agent's binary as a process.

mod freezer;
mod output;
mod refuses_to_start;
