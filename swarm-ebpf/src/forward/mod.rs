pub(crate) mod deliver;
pub(crate) mod endpoint_cache;
pub(crate) mod fragment;
pub(crate) mod path_mtu;
#[cfg(target_arch = "bpf")]
pub(crate) mod xdp_cache;
