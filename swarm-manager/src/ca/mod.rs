//! Keys and signatures of the certificate authority. `daemon/api/ca.rs` decides with
//! `swarm_model::ca` who gets a certificate.

mod cross_sign;
mod node_certificate;
mod pkcs8;
mod root;
mod rotation;
mod supplied_root;
mod user_certificate;

pub(crate) use node_certificate::{NodeSubject, SignError, sign};
pub(crate) use root::new_root;
pub(crate) use rotation::root_change;
pub(crate) use supplied_root::supplied_root;
pub(crate) use user_certificate::{new_user_root, sign_server, sign_user};
