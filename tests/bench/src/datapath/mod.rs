//! Benchmarks of packets: throughput, latency and cost per packet, beside the kernel's own paths.

pub(crate) mod baseline;
pub(crate) mod docker;
pub(crate) mod encrypted;
pub(crate) mod families;
pub(crate) mod forwarding;
pub(crate) mod load_balancing;
pub(crate) mod loading;
pub(crate) mod memory;
pub(crate) mod million_flows;
mod mounts;
pub(crate) mod objects;
mod open_connections;
pub(crate) mod overlay;
pub(crate) mod peers;
pub(crate) mod probes;
pub(crate) mod programs;
