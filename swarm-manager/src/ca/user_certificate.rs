//! Signs the certificates of users and of the TLS port with the users' root. Each has one usage, so
//! a user cannot pose as a manager to other users.

use std::time::Duration;

use rcgen::{Certificate, CertificateParams, DnType, ExtendedKeyUsagePurpose};
use sha2::{Digest as _, Sha256};
use swarm_manager_core::control::USER_CERTIFICATE_LIFETIME;
use swarm_model::types::{UserRoot, UserSpec};

use super::{
    node_certificate::{SignError, issue, leaf_params},
    root::named_root,
};

const ROOT_NAME: &str = "swarm-user-ca";
const SERVER_NAME: &str = "swarm-engine-api";
/// An agent gets a new one for new connections, and uses an old one only while there is no leader.
const SERVER_LIFETIME: Duration = Duration::from_hours(30 * 24);

pub(crate) fn new_user_root() -> Result<UserRoot, SignError> {
    let root = named_root(ROOT_NAME)?;
    Ok(UserRoot {
        cert_pem: root.cert_pem,
        key_pem: root.key_pem,
    })
}

/// Returns the certificate as PEM, and its fingerprint.
pub(crate) fn sign_user(
    root: &UserRoot,
    csr_pem: &str,
    user: &UserSpec,
) -> Result<(String, String), SignError> {
    let params = leaf_params(Vec::new(), USER_CERTIFICATE_LIFETIME)?;
    let usage = ExtendedKeyUsagePurpose::ClientAuth;
    let certificate = sign(root, csr_pem, params, &user.name, usage)?;
    let fingerprint = hex::encode(Sha256::digest(certificate.der()));
    Ok((certificate.pem(), fingerprint))
}

/// Returns a certificate for these DNS names and IP addresses, as PEM.
pub(crate) fn sign_server(
    root: &UserRoot,
    csr_pem: &str,
    names: Vec<String>,
) -> Result<String, SignError> {
    let params = leaf_params(names, SERVER_LIFETIME)?;
    let usage = ExtendedKeyUsagePurpose::ServerAuth;
    Ok(sign(root, csr_pem, params, SERVER_NAME, usage)?.pem())
}

fn sign(
    root: &UserRoot,
    csr_pem: &str,
    mut params: CertificateParams,
    name: &str,
    usage: ExtendedKeyUsagePurpose,
) -> Result<Certificate, SignError> {
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages = vec![usage];
    issue(&params, csr_pem, &root.cert_pem, &root.key_pem)
}
