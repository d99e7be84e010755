pub(crate) mod dns;
pub(crate) mod published_ports;
#[cfg(target_arch = "bpf")]
pub(crate) mod vip;
