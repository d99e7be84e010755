//! Validates a root certificate that an operator supplies (`swarm ca --rotate --ca-cert --ca-key`)
//! before anything is changed.

use rcgen::{KeyPair, PublicKeyData as _};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer, pem::PemObject as _};
use swarm_manager_core::ca::ends_too_soon;
use swarm_model::{ca::SigningRoot, time::Timestamp};
use x509_parser::pem::parse_x509_pem;

use super::pkcs8;

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";
const NANOS_PER_SEC: u64 = 1_000_000_000;

/// Why a root from an operator cannot be used. No message contains the key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SuppliedRootError {
    /// The text does not contain exactly one certificate.
    #[error("the CA certificate must be exactly one certificate in PEM form")]
    OneCertificate,
    /// The certificate cannot be read.
    #[error("the CA certificate cannot be read: {0}")]
    Unreadable(String),
    /// The certificate does not allow signing others.
    #[error("the certificate does not belong to a certificate authority (basic constraint CA)")]
    NotCa,
    /// The certificate has expired or is not valid yet.
    #[error("the CA certificate is not valid at this time: it is valid from {from} to {to}")]
    Validity { from: String, to: String },
    /// The certificate expires so soon that it would have to be replaced again (SwarmKit's text).
    #[error("CA certificate expires too soon")]
    TooSoon,
    /// There is a certificate but no key.
    #[error(
        "a CA certificate without its key would mean an external CA, which is not supported: give the key with --ca-key"
    )]
    NoKey,
    /// There is a key but no certificate (SwarmKit's text).
    #[error("if a signing CA key is provided, the signing CA cert must also be provided")]
    NoCertificate,
    /// The key's format is not supported.
    #[error(
        "the CA key cannot be used: it must be an unencrypted ECDSA (P-256, P-384) or RSA key in PEM form"
    )]
    Key,
    /// The key does not belong to the certificate (SwarmKit's text).
    #[error("certificate key mismatch")]
    Mismatch,
}

/// The root from these texts in a uniform format. `None` if both are empty.
pub(crate) fn supplied_root(
    cert: &str,
    key: &str,
    now: Timestamp,
) -> Result<Option<SigningRoot>, SuppliedRootError> {
    match (cert.trim().is_empty(), key.trim().is_empty()) {
        (true, true) => return Ok(None),
        (true, false) => return Err(SuppliedRootError::NoCertificate),
        (false, true) => return Err(SuppliedRootError::NoKey),
        (false, false) => {}
    }
    let cert_pem = one_certificate(cert)?;
    let key = parse_key(key).ok_or(SuppliedRootError::Key)?;
    check(&cert_pem, &key, now)?;
    Ok(Some(SigningRoot {
        cert_pem,
        key_pem: key.serialize_pem(),
    }))
}

/// The PEM text of the only certificate, without surrounding text and with uniform line ends. The
/// same certificate then always has the same digest.
fn one_certificate(text: &str) -> Result<String, SuppliedRootError> {
    let (_, rest) = text
        .split_once(BEGIN)
        .ok_or(SuppliedRootError::OneCertificate)?;
    let (body, after) = rest
        .split_once(END)
        .ok_or(SuppliedRootError::OneCertificate)?;
    if after.contains(BEGIN) {
        return Err(SuppliedRootError::OneCertificate);
    }
    let lines: Vec<&str> = body
        .lines()
        .map(str::trim)
        .filter(|l| !l.is_empty())
        .collect();
    Ok(format!("{BEGIN}\n{}\n{END}\n", lines.join("\n")))
}

fn parse_key(text: &str) -> Option<KeyPair> {
    let der = match PrivateKeyDer::from_pem_slice(text.as_bytes()).ok()? {
        PrivateKeyDer::Pkcs8(key) => key.secret_pkcs8_der().to_vec(),
        PrivateKeyDer::Sec1(key) => pkcs8::from_sec1(key.secret_sec1_der())?,
        PrivateKeyDer::Pkcs1(key) => pkcs8::from_pkcs1(key.secret_pkcs1_der()),
        _ => return None,
    };
    KeyPair::try_from(&PrivatePkcs8KeyDer::from(der)).ok()
}

fn check(cert_pem: &str, key: &KeyPair, now: Timestamp) -> Result<(), SuppliedRootError> {
    let (_, pem) = parse_x509_pem(cert_pem.as_bytes())
        .map_err(|error| SuppliedRootError::Unreadable(error.to_string()))?;
    let cert = pem
        .parse_x509()
        .map_err(|error| SuppliedRootError::Unreadable(error.to_string()))?;
    if !cert.is_ca() {
        return Err(SuppliedRootError::NotCa);
    }
    if !cert.validity().is_valid() {
        return Err(SuppliedRootError::Validity {
            from: cert.validity().not_before.to_string(),
            to: cert.validity().not_after.to_string(),
        });
    }
    if cert.public_key().raw != key.subject_public_key_info() {
        return Err(SuppliedRootError::Mismatch);
    }
    let end = cert.validity().not_after.timestamp();
    let end = u64::try_from(end).unwrap_or_default(); // dates before 1970 were refused above
    if ends_too_soon(Timestamp(end.saturating_mul(NANOS_PER_SEC)), now) {
        return Err(SuppliedRootError::TooSoon);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{super::new_root, *};
    use crate::clock::now;

    /// A self-signed root certificate that is valid for `life`, and its key.
    fn root_for(life: Duration) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = time::OffsetDateTime::now_utc() + life;
        let cert = params.self_signed(&key).unwrap();
        (cert.pem(), key.serialize_pem())
    }

    #[test]
    fn a_given_root_is_stored_in_a_uniform_format() {
        let root = new_root().unwrap();
        let around = format!("comment\n{}\r\n\n", root.cert_pem.replace('\n', "\r\n"));
        let given = supplied_root(&around, &root.key_pem, now())
            .unwrap()
            .unwrap();
        assert_eq!(
            given.cert_pem.lines().collect::<Vec<_>>(),
            root.cert_pem.lines().collect::<Vec<_>>()
        );
        assert_eq!(supplied_root("", " ", now()).unwrap().map(drop), None);
    }

    #[test]
    fn unusable_roots_are_refused_and_errors_do_not_contain_the_key() {
        let (root, other) = (new_root().unwrap(), new_root().unwrap());
        let leaf = {
            let key = KeyPair::generate().unwrap();
            let params = rcgen::CertificateParams::default();
            let cert = params.self_signed(&key).unwrap();
            (cert.pem(), key.serialize_pem())
        };
        let ending = root_for(Duration::from_hours(364 * 24));
        let two = format!("{}{}", root.cert_pem, other.cert_pem);
        for (cert, key, error) in [
            (&*root.cert_pem, "", SuppliedRootError::NoKey),
            ("", &*root.key_pem, SuppliedRootError::NoCertificate),
            (&two, &root.key_pem, SuppliedRootError::OneCertificate),
            ("x", &root.key_pem, SuppliedRootError::OneCertificate),
            (&root.cert_pem, &other.key_pem, SuppliedRootError::Mismatch),
            (&root.cert_pem, "not a key", SuppliedRootError::Key),
            (&leaf.0, &leaf.1, SuppliedRootError::NotCa),
            (&ending.0, &ending.1, SuppliedRootError::TooSoon),
            (&ending.0, &other.key_pem, SuppliedRootError::Mismatch),
        ] {
            let found = supplied_root(cert, key, now()).map(drop);
            assert_eq!(found, Err(error));
        }
    }

    /// `openssl ecparam -genkey` and `openssl genrsa -traditional` write these forms.
    #[test]
    fn keys_in_openssls_older_formats_are_accepted() {
        use std::process::Command;
        for make in [
            "openssl ecparam -name prime256v1 -genkey -noout",
            "openssl ecparam -name secp384r1 -genkey -noout",
            "openssl genrsa -traditional 2048 2>/dev/null",
        ] {
            let script = format!(
                "set -e; d=$(mktemp -d); {make} > $d/k; openssl req -x509 -new -key $d/k -subj /CN=mine -days 400 > $d/c; cat $d/k $d/c; rm -r $d"
            );
            let out = Command::new("sh").arg("-c").arg(script).output().unwrap();
            assert!(
                out.status.success(),
                "{}",
                String::from_utf8_lossy(&out.stderr)
            );
            let text = String::from_utf8(out.stdout).unwrap();
            let given = supplied_root(&text, &text, now()).unwrap().unwrap();
            let present = new_root().unwrap();
            let present = swarm_model::types::RootCa {
                cert_pem: present.cert_pem,
                key_pem: present.key_pem,
                cert_digest: String::new(),
                issuer: swarm_model::types::CertificateIssuer::default(),
                worker_secret: String::new(),
                manager_secret: String::new(),
                rotation: None,
            };
            let rotation = super::super::cross_sign::rotation_to(given, &present).unwrap();
            assert!(!rotation.issuer.subject.is_empty(), "{make}");
        }
    }
}
