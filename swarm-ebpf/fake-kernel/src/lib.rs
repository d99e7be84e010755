//! A kernel for the eBPF programs on the host.
//!
//! The modules have the names of `aya_ebpf`, and so have the types, methods and functions in them.
//! `swarm-ebpf` calls this crate `aya_ebpf` when it is built for the host. The same program then
//! runs in a test, without privileges, on maps and packets in ordinary memory. Only what the
//! programs use is here; a program that needs another helper or kind of map adds it.
//!
//! Each thread has a kernel of its own with one CPU: maps, clock, random numbers and sockets. Tests
//! can run side by side.
#![expect(
    unsafe_code,
    reason = "programs reach maps and packets through raw pointers, as in the kernel"
)]

pub mod bindings;
pub mod btf_maps;
pub mod helpers;
pub mod kernel;
pub mod machine;
mod packet;
pub mod programs;

pub use aya_ebpf_macros as macros;
pub use packet::{Copied, Frame, Outcome, run};
pub use programs::EbpfContext;
