//! What is done to a cluster. A `run` of a seed is `chaos`, with `clients`, `nemesis`,
//! `removed_nodes` and `volumes` as its actors, or one of `scheduling`'s features under the same
//! faults. The other files are scripted scenarios.

pub(crate) mod chaos;
pub(crate) mod clients;
pub(crate) mod concurrent_membership;
pub(crate) mod large_service;
pub(crate) mod nemesis;
pub(crate) mod removed_nodes;
pub(crate) mod run;
pub(crate) mod scheduling;
pub(crate) mod settings;
pub(crate) mod slow_disks;
pub(crate) mod suspended_managers;
pub(crate) mod volumes;
