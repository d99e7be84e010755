//! The agent's binary as a process.

mod output;
mod refuses_to_start;
