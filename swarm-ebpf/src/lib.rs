//! The eBPF programs of the data plane.
//!
//! ```text
//! task --veth--> tc_task_ingress ------> another task's veth (redirect_peer)
//!                  |  ARP, source check, VIP, masquerade
//!                  +--VXLAN--> underlay
//! underlay ------> tc_underlay_ingress -> task's veth | backend node | client
//!                  tc_tunnel_ingress precedes it on interfaces without Ethernet,
//!                  xdp_underlay_ingress in the NIC's driver forwards what only passes this node
//! socket calls --> cgroup connect, sendmsg, recvmsg, getpeername: socket-level load balancing
//! ```
//!
//! The agent decides which endpoints, backends, peers and allow lists exist, and writes them into
//! maps. The programs decide what cannot wait for it: whether a packet is allowed, the backend of a
//! new flow (by the agent's Maglev table), conntrack state, SNAT ports, quotas, rate limits, the
//! path MTU to other nodes, and probes for connections on other nodes. Every packet that is handled
//! increments one counter, and every drop has a reason.
//!
//! # Layers
//!
//! A module imports only from the rows below it.
//!
//! | module | subject |
//! |---|---|
//! | `programs` | the entry points, one file for each hook |
//! | `flow_cache` | the fast path: repeats what was done with a flow's last packet |
//! | `matrix` | counts packets by the parties at their ends |
//! | `nat`, `socket_lb`, `multicast` | VIPs, the routing mesh and masquerading, per packet and per socket; copies for groups |
//! | `forward` | delivery, VXLAN encapsulation, path MTU |
//! | `policy` | access checks, anti-spoofing, and the rules between services |
//! | `lb` | backend selection (Maglev), failover and ejection |
//! | `conntrack` | the flow table, TCP state, SNAT ports, quotas, rewriting of packets |
//! | `reply`, `route` | ARP, neighbour discovery, echo and reject replies; FIB lookups and IPsec policies |
//! | `observe`, `rate_limit` | counters and traces; limits for replies, new flows and probes |
//! | `maps`, `socket` | the maps, the clock and the per-CPU records; socket addresses, lookups and storage |
//! | `ip` | the IP families, and the only place that narrows an address |
//! | `packet` | bounds-checked access to packet data |
//! | `scratch` | a packet's context |
//! | `config`, `global`, `shared` | load-time constants; global BPF functions; memory that others write |
//!
//! # Two builds
//!
//! `cargo xtask ebpf` builds the programs for the kernel with `aya_ebpf`. For the host the same
//! source is an ordinary library, in which `swarm_fake_kernel` has the name `aya_ebpf`, so that
//! tests run the programs without privileges. The product contains only the first build.
#![cfg_attr(target_arch = "bpf", no_std)]
#![cfg_attr(
    target_arch = "bpf",
    feature(core_intrinsics),
    expect(
        internal_features,
        reason = "`core` has no compare-and-swap for this target"
    )
)]
#![expect(
    unsafe_code,
    reason = "kernel helpers and map sections; every block says why it is sound"
)]
#![expect(unreachable_pub, reason = "programs are found by their names")]
#![expect(
    clippy::inline_always,
    reason = "a call costs stack, and a pointer argument loses its bounds"
)]
#![expect(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    reason = "helpers take and return other widths than Rust; a checked conversion brings code the verifier refuses"
)]
#![expect(
    clippy::needless_borrows_for_generic_args,
    reason = "by value, a key or an entry is copied to the stack, which has no room"
)]
#![expect(
    clippy::needless_pass_by_value,
    reason = "the context is a pointer that the macro hands over"
)]

#[cfg(not(target_arch = "bpf"))]
extern crate swarm_fake_kernel as aya_ebpf;

pub mod config;
mod conntrack;
mod flow_cache;
mod forward;
mod global;
mod ip;
mod lb;
pub mod maps;
mod matrix;
mod multicast;
mod nat;
mod observe;
mod packet;
mod policy;
pub mod programs;
mod rate_limit;
mod reply;
mod route;
mod scratch;
mod shared;
mod socket;
mod socket_lb;
