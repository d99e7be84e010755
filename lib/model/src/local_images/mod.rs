//! Images that nodes have and no registry does. `claims` decides which node's image a name means,
//! and `pin` what a service's specification keeps of it.

mod claims;
mod pin;

pub use claims::{
    RegistryReply, Replies, beats_registry, choose, is_well_formed, nodes_to_ask, rank,
};
pub use pin::{Lookup, is_spared, needed_by, needed_in, pinned_by, prepare, settle};
