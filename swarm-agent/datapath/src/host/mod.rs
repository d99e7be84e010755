//! TODO

pub mod feature_probe;
pub(crate) mod fib_lookup;
pub(crate) mod snat_ports;
pub(crate) mod xdp;
