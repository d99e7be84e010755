//! The kernel's BPF interfaces that aya does not cover: the BPF file system with its pins, and some
//! commands of bpf(2).

pub(crate) mod bpffs;
pub(crate) mod mapping;
pub(crate) mod pins;
pub(crate) mod syscall;
