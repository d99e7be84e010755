//! A container's volumes: anonymous ones, those with driver options, and their first content.

pub(super) mod anonymous;
pub(super) mod fill;
pub(crate) mod mounts;
