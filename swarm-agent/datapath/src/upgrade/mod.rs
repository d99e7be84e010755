//! TODO

pub(crate) mod release_0_1;
pub(crate) mod vip_clients;
