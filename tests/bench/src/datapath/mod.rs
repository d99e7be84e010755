//! Benchmarks of packets: throughput, latency and cost per packet, beside the kernel's own paths.

pub(crate) mod bans;
pub(crate) mod baseline;
pub(crate) mod docker;
pub(crate) mod encrypted;
pub(crate) mod families;
pub(crate) mod flowtable;
mod forwarders;
pub(crate) mod ipvs;
pub(crate) mod load_balancing;
pub(crate) mod netkit;
mod new_flows;
pub(crate) mod overlay;
pub(crate) mod peers;
pub(crate) mod programs;
pub(crate) mod xdp;
