//! The executor with a real containerd and a real registry.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::too_many_lines,
    reason = "a test fails by panicking and keeps its scenario in one function"
)]

mod containers;
mod contract;
mod images;
mod restart;
mod support;
