//! The TLS of a connection: whom the client trusts, and its own certificate.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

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
        let provider = Arc::new(ring::default_provider());
        let any_server = Arc::new(AnyServer(provider.signature_verification_algorithms));
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?;
        let builder = if self.skip_verify {
            let builder = builder.dangerous();
            builder.with_custom_certificate_verifier(any_server)
        } else {
            builder.with_root_certificates(self.roots()?)
        };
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

    fn roots(&self) -> Result<RootCertStore, String> {
        let mut roots = RootCertStore::empty();
        let Some(ca) = self.ca else {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            return Ok(roots);
        };
        for certificate in certificates("the CA's certificate", ca)? {
            let added = roots.add(certificate);
            added.map_err(|why| format!("the CA's certificate is unusable: {why}"))?;
        }
        Ok(roots)
    }
}

fn certificates(what: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let all = all.ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| format!("{what} is not a certificate in PEM"))
}

/// Without verification, the server only has to own the key of its certificate.
#[derive(Debug)]
struct AnyServer(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _chain: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, leaf, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, leaf, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
