//! Tests of the eBPF programs: single packets through `BPF_PROG_TEST_RUN`, and real packets between
//! network namespaces.
//!
//! [`packet`] builds and explains packets, [`fixture`] loads the programs and runs one packet,
//! [`world`] fills the maps with a small cluster every table of tests shares (both are in
//! `tests/packets`), [`netns`] builds real hosts, [`swarm_testkit::connection`] fills them with
//! connections, [`raw`] sends frames the way no socket of a task would.

pub mod cluster;
pub mod cookie;
pub mod fixture;
mod flows;
pub mod golden;
pub mod live;
pub mod netns;
pub mod raw;
pub mod server;
pub mod stack;
pub mod verifier;

pub use swarm_tests_packets::{packet, world};
