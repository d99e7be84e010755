//! Carries connections over from the maps of an earlier release.

pub(crate) mod release_0_1;
pub(crate) mod vip_clients;
