//! TODO

pub(crate) mod bpffs;
pub(crate) mod syscall;
