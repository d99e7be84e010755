//! Images that nodes have and no registry does. A service is pinned to one by its digest, and the
//! nodes of its tasks copy it from each other through the leader.
//!
//! | file | decides |
//! |---|---|
//! | `claims` | which node's image a name means, and whether a registry goes before it |
//! | `pin` | when a service's image is looked up, and what its specification keeps |
//! | `transfer` | what a node may fetch, and from whom |

#[cfg(test)]
mod tests;
mod transfer;

pub use transfer::Transfer;
