//! A node's private key and its certificate request.

use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256};

/// A new private key and its certificate request.
#[derive(Clone, derive_more::Debug)]
pub struct Csr {
    /// Private key (ECDSA P-256), PKCS #8 PEM. It never leaves this host.
    #[debug(skip)]
    pub key_pem: String,
    /// Certificate request, PKCS #10 PEM. Its subject is empty, because the authority chooses it.
    pub csr_pem: String,
}

/// Why a key or request could not be generated.
#[derive(Debug, thiserror::Error)]
#[error("cannot create a certificate signing request: {0}")]
pub struct CsrError(#[from] rcgen::Error);

/// Generates a private key and a certificate request.
pub fn new_csr() -> Result<Csr, CsrError> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    Ok(Csr {
        key_pem: key.serialize_pem(),
        csr_pem: params.serialize_request(&key)?.pem()?,
    })
}
