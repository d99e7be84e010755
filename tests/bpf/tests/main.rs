//! The eBPF programs in the kernel: one test binary with a module for each subject.

mod capture;
mod cgroup_programs;
mod concurrent_updates;
mod conntrack;
mod encrypted_networks;
mod filtering;
mod flow_cache;
mod host_kernel_parity;
mod host_sockets;
mod load;
mod matrix;
mod mtu;
mod nonlinear_skb;
mod published_ports;
mod real_traffic;
mod snat;
mod task_ingress;
mod underlay_ingress;
mod unreachable;
mod xdp;
