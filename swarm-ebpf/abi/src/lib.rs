//! The contract between the kernel programs and user space.
//!
//! Everything both sides must agree on is defined here exactly once: the bytes in the maps
//! ([`maps`], [`allow_list`]), the read-only configuration ([`config`]), the
//! reasons and verdicts that are counted ([`verdict`]), packet headers ([`hdr`]) and the arithmetic
//! over them ([`conntrack`], [`csum`], [`ejection`], [`flow`], [`lb`], [`mac`]). There is no allocation, no I/O
//! and no policy: the planner in the agent's core fills the maps, and the programs in `swarm-ebpf`
//! act on them.
#![no_std]
#![expect(
    clippy::inline_always,
    reason = "the kernel side inlines: a call costs stack, and a pointer argument loses its bounds"
)]

pub mod addr;
pub mod allow_list;
pub mod bans;
pub mod config;
pub mod conntrack;
pub mod csum;
pub mod ejection;

pub mod flow;
pub mod hdr;
pub mod layout;
pub mod lb;
pub mod mac;
pub mod maps;
pub mod notifications;
#[cfg(feature = "user")]
#[expect(unsafe_code, reason = "aya's marker for plain data")]
mod pod;
pub mod reserved_port;
pub mod resolver;
pub mod verdict;

pub use addr::Addr;
