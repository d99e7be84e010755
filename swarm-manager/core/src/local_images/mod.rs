//! Images that nodes have and no registry does. A service is pinned to one by its digest, and the
//! nodes of its tasks copy it from each other through the leader.
//! `transfer` decides what a node may fetch, and from whom; [`swarm_model::local_images`] has the
//! rest.

#[cfg(test)]
mod tests;
mod transfer;

pub use transfer::Transfer;
