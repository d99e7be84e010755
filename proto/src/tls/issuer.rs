//! The issuer of a certificate, as `node inspect` shows it.

use std::time::Duration;

use swarm_model::{time::Timestamp, types::CertificateIssuer};
use x509_parser::certificate::X509Certificate;

use super::{TlsError, verify::parse_chain};

/// The issuer field of certificates that a root signs. If there are several roots, the first one's.
pub fn root_issuer(ca_pem: &str) -> Result<CertificateIssuer, TlsError> {
    let chain = parse_chain(ca_pem)?;
    let first = chain.first().ok_or(TlsError::NoCertificate)?;
    Ok(as_issuer(&parse(first)?))
}

/// The end of a root's validity. If there are several roots, the first one's.
pub fn root_expiry(ca_pem: &str) -> Result<Timestamp, TlsError> {
    let chain = parse_chain(ca_pem)?;
    let first = chain.first().ok_or(TlsError::NoCertificate)?;
    let seconds = parse(first)?.validity().not_after.timestamp();
    Ok(Timestamp::default() + Duration::from_secs(seconds.try_into().unwrap_or_default()))
}

/// The issuer of the first certificate in a chain. It is either one of the trusted roots or another
/// certificate of the chain.
pub fn issuer_of(cert_chain_pem: &str, ca_pem: &str) -> Result<CertificateIssuer, TlsError> {
    let (chain, roots) = (parse_chain(cert_chain_pem)?, parse_chain(ca_pem)?);
    let (leaf, rest) = chain.split_first().ok_or(TlsError::NoCertificate)?;
    let leaf = parse(leaf)?;
    for candidate in roots.iter().chain(rest) {
        let candidate = parse(candidate)?;
        let signed = leaf.verify_signature(Some(candidate.public_key()));
        if leaf.issuer().as_raw() == candidate.subject().as_raw() && signed.is_ok() {
            return Ok(as_issuer(&candidate));
        }
    }
    Err(TlsError::UnknownIssuer)
}

fn as_issuer(cert: &X509Certificate<'_>) -> CertificateIssuer {
    CertificateIssuer {
        subject: cert.subject().as_raw().to_vec(),
        public_key: cert.public_key().raw.to_vec(),
    }
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, TlsError> {
    let (_, cert) = x509_parser::parse_x509_certificate(der)
        .map_err(|error| TlsError::Certificate(error.to_string()))?;
    Ok(cert)
}
