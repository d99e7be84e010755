//! The leader's decisions about certificates: the rotation of the root, and removed nodes.

mod removed;
mod rotation;

pub use removed::{Rejection, check_node_role, forget_ended, own_role};
pub use rotation::{
    RootAction, Signer, ends_too_soon, finish_rotation, is_waited_for, root_action, signer,
    trust_bundle,
};
