//! The eBPF programs in the kernel: one test binary with a module for each subject.

mod bans;
mod cgroup_programs;
mod client_quotas;
mod concurrent_updates;
mod conntrack;
mod encrypted_networks;
mod endpoint_cache;
mod floods;
mod flow_cache;
mod fragments;
mod host_kernel_parity;
mod host_sockets;
mod icmp_errors;
mod isolation;
mod load;
mod nonlinear_skb;
mod policy;
mod published_ports;
mod real_traffic;
mod routes_and_mtu;
mod snat;
mod spoofing;
mod stale_flows;
mod task_ingress;
mod underlay_ingress;
mod xdp;
