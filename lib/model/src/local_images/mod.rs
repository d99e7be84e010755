//! Images that nodes have and no registry does. `claims` decides which node's image a name means,
//! `pin` what a service's specification keeps of it, and `source` that an unchanged name keeps its source.

mod claims;
mod pin;
mod source;

pub use claims::{
    RegistryReply, Replies, beats_registry, choose, is_well_formed, nodes_to_ask, rank,
};
pub use pin::{Lookup, is_spared, needed_by, needed_in, pinned_by, prepare, settle};
pub use source::{
    Source, follow_registry, is_absent, is_handed_to_registry, keep_image, kept_source,
};
