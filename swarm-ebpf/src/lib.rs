//! The kernel side of the data plane: parse, look up, act.
//!
//! ```text
//! task --veth--> tc_task_ingress ------> another task's veth (redirect_peer)
//!                  |  arp, source check, virtual address, masquerade
//!                  +--VXLAN--> underlay (redirect_neigh)
//! underlay ------> tc_underlay_ingress -> task's veth | forward to backend's node | client
//!                  tc_tunnel_ingress comes before it on interfaces without Ethernet,
//!                  xdp_underlay_ingress in the drivers of network cards: it sends on what only passes this node
//! node's own processes --> cgroup connect4, sendmsg4, recvmsg4, getpeername4
//! ```
//!
//! Endpoints, backends and peers come from the agent. The programs decide what cannot wait for it:
//! conntrack, SNAT ports, quotas, rate limits and probes for connections on other nodes. Every
//! packet that is handled moves one counter, every drop has a reason.
//!
//! The programs have two homes. `cargo xtask ebpf` builds them for the kernel with `aya_ebpf`. For the host the same source is an
//! ordinary library, in which `swarm_fake_kernel` has the name `aya_ebpf`: tests run the programs without rights.
#![cfg_attr(target_arch = "bpf", no_std)]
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
mod forward;
mod ip;
mod lb;
pub mod maps;
mod nat;
mod observe;
mod packet;
mod policy;
pub mod programs;
mod rate_limit;
mod reply;
mod route;
mod socket;
mod socket_lb;
