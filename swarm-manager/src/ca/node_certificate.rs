//! Signs node certificates. Only the public key is taken from a request; the manager sets subject,
//! names and validity.

use std::time::Duration;

use rcgen::{
    Certificate, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SerialNumber,
};
use swarm_manager_core::ca::signer;
use swarm_model::{
    id::{ClusterId, NodeId},
    types::{Role, RootCa},
};
use swarm_proto::tls::{MANAGER_NAME, WORKER_NAME};
use time::OffsetDateTime;

/// Certificates are valid from an hour before they are issued, for nodes whose clock is behind.
pub(super) const BACKDATED: Duration = Duration::from_hours(1);

/// Why a certificate cannot be issued.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SignError {
    /// The request is not a signed PKCS #10 request, or the root key is damaged.
    #[error("certificate request: {0}")]
    Request(#[from] rcgen::Error),
    /// The system provides no random numbers.
    #[error("the system provides no random bytes: {0}")]
    Random(getrandom::Error),
}

/// The subject of a node's certificate.
#[derive(Clone, Debug)]
pub(crate) struct NodeSubject {
    pub(crate) node: NodeId,
    pub(crate) role: Role,
    pub(crate) cluster: ClusterId,
    pub(crate) lifetime: Duration,
}

/// Issues a node's certificate. Returns its chain as PEM, with the node's certificate first.
pub(crate) fn sign(
    root: &RootCa,
    csr_pem: &str,
    subject: &NodeSubject,
) -> Result<String, SignError> {
    let (signer, params) = (signer(root), node_params(subject)?);
    let mut chain = issue(&params, csr_pem, signer.cert_pem, signer.key_pem)?.pem();
    chain.push_str(signer.intermediate_pem);
    Ok(chain)
}

pub(super) fn issue(
    params: &CertificateParams,
    csr_pem: &str,
    root_pem: &str,
    root_key_pem: &str,
) -> Result<Certificate, SignError> {
    let request = CertificateSigningRequestParams::from_pem(csr_pem)?;
    let issuer = Issuer::from_ca_cert_pem(root_pem, KeyPair::from_pem(root_key_pem)?)?;
    Ok(params.signed_by(&request.public_key, &issuer)?)
}

fn node_params(subject: &NodeSubject) -> Result<CertificateParams, SignError> {
    let unit = match subject.role {
        Role::Manager => MANAGER_NAME,
        Role::Worker => WORKER_NAME,
    };
    let names = vec![unit.to_owned(), subject.node.to_string()];
    let mut params = leaf_params(names, subject.lifetime)?;
    let name = &mut params.distinguished_name;
    name.push(DnType::OrganizationName, subject.cluster.as_str());
    name.push(DnType::OrganizationalUnitName, unit);
    name.push(DnType::CommonName, subject.node.as_str());
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    Ok(params)
}

/// A certificate that signs no others, still without a subject and an extended key usage.
pub(super) fn leaf_params(
    names: Vec<String>,
    lifetime: Duration,
) -> Result<CertificateParams, SignError> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    params.serial_number = Some(serial()?);
    let now = OffsetDateTime::now_utc();
    params.not_before = now - BACKDATED;
    params.not_after = now + lifetime;
    Ok(params)
}

/// A random, positive serial number of 16 bytes.
pub(super) fn serial() -> Result<SerialNumber, SignError> {
    let mut bytes = [0_u8; 16];
    getrandom::fill(&mut bytes).map_err(SignError::Random)?;
    bytes[0] &= 0x7f;
    Ok(SerialNumber::from_slice(&bytes))
}

#[cfg(test)]
mod tests {
    use swarm_model::id::Random as _;
    use swarm_proto::tls::{Credentials, Identity, new_csr};

    use super::{super::new_root, *};
    use crate::clock::SystemRandom;

    /// The certificate contains the key of the request, verifies against the root, and has the
    /// subject that the manager chose.
    #[test]
    fn a_node_certificate_has_the_managers_subject_and_the_requested_key() {
        let keys = new_root().unwrap();
        let root = RootCa {
            cert_pem: keys.cert_pem.clone(),
            key_pem: keys.key_pem,
            cert_digest: String::new(),
            issuer: swarm_model::types::CertificateIssuer::default(),
            worker_secret: String::new(),
            manager_secret: String::new(),
            rotation: None,
        };
        let mut rng = SystemRandom;
        assert_eq!(rng.below(1), 0);
        let subject = NodeSubject {
            node: NodeId::random(&mut rng),
            role: Role::Manager,
            cluster: ClusterId::random(&mut rng),
            lifetime: Duration::from_hours(2160),
        };
        let csr = new_csr().unwrap();
        let cert_chain_pem = sign(&root, &csr.csr_pem, &subject).unwrap();
        let identity = Identity::new(&Credentials {
            key_pem: csr.key_pem,
            cert_chain_pem: cert_chain_pem.clone(),
            ca_pem: keys.cert_pem.clone(),
        })
        .unwrap();
        let peer = identity.this_node();
        assert_eq!(peer.node_id, subject.node);
        assert_eq!(peer.role, Role::Manager);
        assert_eq!(peer.cluster, subject.cluster.to_string());
        assert_eq!((peer.not_after_secs - peer.not_before_secs) / 3600, 2161);
        let other_key = new_csr().unwrap().key_pem;
        assert!(
            Identity::new(&Credentials {
                key_pem: other_key,
                cert_chain_pem,
                ca_pem: keys.cert_pem,
            })
            .is_err()
        );
    }

    #[test]
    fn text_that_is_not_a_certificate_request_is_refused() {
        let keys = new_root().unwrap();
        let root = RootCa {
            cert_pem: keys.cert_pem,
            key_pem: keys.key_pem,
            cert_digest: String::new(),
            issuer: swarm_model::types::CertificateIssuer::default(),
            worker_secret: String::new(),
            manager_secret: String::new(),
            rotation: None,
        };
        let subject = NodeSubject {
            node: NodeId::default(),
            role: Role::Worker,
            cluster: ClusterId::default(),
            lifetime: Duration::ZERO,
        };
        assert!(sign(&root, "not a request", &subject).is_err());
    }
}
