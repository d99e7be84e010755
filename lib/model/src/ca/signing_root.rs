//! The root that signs, and the test of whether a node has a certificate from it.

use alloc::string::String;

use crate::types::{CertificateIssuer, NodeTls, RootCa};

/// A root certificate with its key, to which the cluster is to rotate.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq)]
pub struct SigningRoot {
    /// Certificate, PEM.
    pub cert_pem: String,
    /// Key, PEM. Goes into the replicated state, which is sealed on disk, and nowhere else.
    #[debug(skip)]
    pub key_pem: String,
}

/// The issuer that every node's certificate must have. A node with a certificate of another issuer
/// renews it; that is also the case after a rotation was cancelled.
pub fn issuer(root: &RootCa) -> &CertificateIssuer {
    let rotation = root.rotation.as_ref();
    rotation.map_or(&root.issuer, |rotation| &rotation.issuer)
}

/// Whether `issuer` signed the node's certificate.
pub fn is_issued_by(tls: &NodeTls, issuer: &CertificateIssuer) -> bool {
    tls.issuer_subject == issuer.subject && tls.issuer_public_key == issuer.public_key
}
