pub(crate) mod csum_offload;
pub(crate) mod transit;
