//! The whole HTTP surface over a real unix socket, and the stock client against it.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::too_many_lines,
    reason = "tests: a failure is a report, a scenario stays in one function"
)]

mod access;
mod attach;
mod audit;
mod bundle;
mod cluster;
mod docker;
mod files;
mod host;
mod limits;
mod matrix;
mod metrics;
mod objects;
mod openapi;
mod overview;
mod page;
mod pipeline;
mod storage;
mod support;
mod tls;
mod traffic;
mod versions;
