//! A container's volumes: anonymous ones, those with driver options or a plugin, and their first
//! content.

pub(super) mod anonymous;
pub(super) mod fill;
pub(super) mod host_mounts;
pub(crate) mod mounts;
pub(crate) mod plugin;
