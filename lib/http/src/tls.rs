//! The TLS of a connection: whom the client trusts, and its own certificate.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use crate::Verifier;

/// The contents of PEM files.
#[derive(Clone, Copy, derive_more::Debug)]
pub struct Tls<'a> {
    /// The only roots that are trusted. Without them, the system's are.
    pub ca: Option<&'a [u8]>,
    pub certificate: Option<&'a [u8]>,
    #[debug(skip)]
    pub key: Option<&'a [u8]>,
    pub skip_verify: bool,
}

impl Tls<'_> {
    /// The error says which file is unusable, and why.
    pub fn config(&self) -> Result<ClientConfig, String> {
        let builder = self.verifier()?.client();
        match (self.certificate, self.key) {
            (None, None) => Ok(builder.with_no_client_auth()),
            (Some(certificate), Some(key)) => {
                let chain = certificates("the client's certificate", certificate)?;
                // The parser's error could quote the key.
                let key = PrivateKeyDer::from_pem_slice(key)
                    .map_err(|_| "the client's key is not an unencrypted key in PEM")?;
                let config = builder.with_client_auth_cert(chain, key);
                config.map_err(|why| format!("the client's certificate or key is unusable: {why}"))
            }
            (Some(_), None) => Err("the client has a certificate, but no key".to_owned()),
            (None, Some(_)) => Err("the client has a key, but no certificate".to_owned()),
        }
    }

    fn verifier(&self) -> Result<Verifier, String> {
        if self.skip_verify {
            return Ok(Verifier::accepting_any());
        }
        let Some(ca) = self.ca else {
            return Ok(Verifier::trusting(Vec::new()));
        };
        let roots = certificates("the CA's certificate", ca)?;
        for root in &roots {
            let added = RootCertStore::empty().add(root.clone());
            added.map_err(|why| format!("the CA's certificate is unusable: {why}"))?;
        }
        Ok(Verifier::trusting_only(roots))
    }
}

fn certificates(what: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let all = all.ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| format!("{what} is not a certificate in PEM"))
}

/// The cryptography of all TLS in the workspace.
#[expect(
    deprecated,
    reason = "the provider with post-quantum key exchange is a large C library"
)]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
