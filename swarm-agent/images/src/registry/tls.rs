//! TLS to one registry, with the files of its directories in `certs.d`: `*.crt` are CAs beside the
//! system's, and `NAME.cert` with `NAME.key` is a client certificate. They are read for each pull,
//! so a change needs no restart.

use std::ffi::OsStr;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, SignatureScheme};
use swarm_executor_base::tls::{Verifier, pem};
use x509_parser::parse_x509_certificate;

/// The error says which file cannot be used. A CA's file is skipped instead, as in Docker, because
/// the server may not need it; `skipped` gets the reason.
pub(super) fn config(
    directories: &[PathBuf],
    is_insecure: bool,
    skipped: &mut Option<String>,
) -> Result<ClientConfig, String> {
    let provider = swarm_http::crypto_provider();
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
    let verifier = if is_insecure {
        Verifier::accepting_any()
    } else {
        Verifier::trusting(trusted)
    };
    Ok(verifier
        .client()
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
    pem::certificates(path).map_err(|error| error.to_string())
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
    pem::unusable(path, &why).to_string()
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
