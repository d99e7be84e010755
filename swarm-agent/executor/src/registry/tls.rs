//! TLS to one registry, with the files of its directories in `certs.d`: `*.crt` are CAs beside the
//! system's, and `NAME.cert` with `NAME.key` is a client certificate. They are read for each pull,
//! so a change needs no restart.

use std::ffi::OsStr;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{
    ResolvesClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;

/// The error says which file cannot be used. A CA's file is skipped instead, as in Docker, because
/// the server may not need it; `skipped` gets the reason.
pub(super) fn config(
    directories: &[PathBuf],
    is_insecure: bool,
    skipped: &mut Option<String>,
) -> Result<ClientConfig, String> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let (mut trusted, mut identities) = (Vec::new(), Vec::new());
    for path in files(directories)? {
        match path.extension().and_then(OsStr::to_str) {
            Some("crt") if !is_insecure => match certificates(&path) {
                Ok(found) => trusted.extend(found),
                Err(reason) => {
                    tracing::warn!("{reason}");
                    *skipped = Some(reason);
                }
            },
            Some("cert") => identities.push(identity(&path, &provider)?),
            Some("key") if !path.with_extension("cert").exists() => {
                let reason = "its client certificate is missing; that must end in .cert";
                return Err(unusable(&path, reason));
            }
            Some(_) | None => {}
        }
    }
    let verifier = Verifier {
        trust: (!is_insecure).then(|| Trust::with_system(trusted)),
        algorithms: provider.signature_verification_algorithms,
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(Identities(identities))))
}

/// In the order of the directories, and by name in each.
fn files(directories: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    for directory in directories {
        let listed = fs::read_dir(directory).and_then(|entries| {
            let paths = entries.map(|entry| Ok(entry?.path()));
            paths.collect::<io::Result<Vec<_>>>()
        });
        match listed {
            Ok(mut paths) => {
                paths.sort();
                files.extend(paths);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(unusable(directory, error)),
        }
    }
    Ok(files)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    crate::pem::certificates(path).map_err(|error| error.to_string())
}

/// Not `CertifiedKey::from_der`: it refuses X.509 v1, which `openssl x509 -req` has long written.
fn identity(path: &Path, provider: &CryptoProvider) -> Result<Arc<CertifiedKey>, String> {
    let key_path = path.with_extension("key");
    let key = PrivateKeyDer::from_pem_file(&key_path);
    let key = key.map_err(|error| unusable(&key_path, error))?;
    let key = provider.key_provider.load_private_key(key);
    let key = key.map_err(|error| unusable(&key_path, error))?;
    Ok(Arc::new(CertifiedKey::new(certificates(path)?, key)))
}

fn unusable(path: &Path, why: impl Display) -> String {
    crate::pem::unusable(path, &why).to_string()
}

/// Client certificates.
#[derive(Debug)]
struct Identities(Vec<Arc<CertifiedKey>>);

impl ResolvesClientCert for Identities {
    /// The first one from a CA that the server names, else the first of all.
    fn resolve(&self, issuers: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let is_wanted = |der: &CertificateDer<'_>| {
            parse_x509_certificate(der)
                .is_ok_and(|(_, parsed)| issuers.contains(&parsed.issuer().as_raw()))
        };
        let wanted = self.0.iter().find(|key| key.cert.iter().any(is_wanted));
        wanted.or_else(|| self.0.first()).cloned()
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}

#[derive(Debug)]
struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

impl Trust {
    fn with_system(mut certificates: Vec<CertificateDer<'static>>) -> Self {
        certificates.extend(rustls_native_certs::load_native_certs().certs);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self {
            certificates,
            roots,
        }
    }

    /// Whether a server's certificate is trusted by the rules of Go that webpki lacks.
    fn vouches_for(&self, der: &[u8], leaf: &X509Certificate<'_>) -> bool {
        let is_issuer = |ca: X509Certificate<'_>| {
            ca.is_ca()
                && ca.subject() == leaf.issuer()
                && matches!(ca.name_constraints(), Ok(None))
                && leaf.verify_signature(Some(ca.public_key())).is_ok()
        };
        let is_for_servers = leaf.extended_key_usage().is_ok_and(|usage| {
            usage.is_none_or(|usage| usage.value.server_auth || usage.value.any)
        });
        let mut all = self.certificates.iter();
        is_for_servers
            && all.any(|known| {
                **known == *der
                    || (leaf.is_ca()
                        && parse_x509_certificate(known).is_ok_and(|(_, ca)| is_issuer(ca)))
            })
    }
}

/// Like Go's verifier, it accepts a server certificate that is itself among the trusted ones, or
/// that has CA:TRUE and is signed by one. `openssl req -x509` writes such certificates by default,
/// and webpki refuses them.
#[derive(Debug)]
struct Verifier {
    /// `None` for an insecure registry: nothing is verified.
    trust: Option<Trust>,
    algorithms: WebPkiSupportedAlgorithms,
}

fn check_validity(parsed: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < parsed.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > parsed.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(trust) = &self.trust {
            let parsed = ParsedCertificate::try_from(leaf)?;
            if let Ok((_, fields)) = parse_x509_certificate(leaf)
                && trust.vouches_for(leaf, &fields)
            {
                check_validity(&fields, now)?;
            } else {
                let all = self.algorithms.all;
                verify_server_cert_signed_by_trust_anchor(&parsed, &trust.roots, chain, now, all)?;
            }
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.trust {
            Some(_) => verify_tls12_signature(message, leaf, signature, &self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.trust {
            Some(_) => verify_tls13_signature(message, leaf, signature, &self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
