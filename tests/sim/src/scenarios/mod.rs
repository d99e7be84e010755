//! What is done to a cluster. `chaos` is the run of a seed, with `clients`, `nemesis`,
//! `removed_nodes` and `volumes` as its actors; the other files are scripted scenarios.

pub(crate) mod chaos;
pub(crate) mod clients;
pub(crate) mod concurrent_membership;
pub(crate) mod large_service;
pub(crate) mod nemesis;
pub(crate) mod removed_nodes;
pub(crate) mod settings;
pub(crate) mod suspended_managers;
pub(crate) mod volumes;
