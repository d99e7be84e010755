//! The certificate of the page's port: the operator's, or one that the agent signs itself. That of
//! the TLS port would not do, because it needs a user and a leader, and no browser trusts its root.

use std::{error::Error, sync::Arc};

use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use swarm_api::{HttpError, swarm::extensions::page::PageLinkRequest};
use tokio_rustls::TlsAcceptor;

pub(super) struct Certificate {
    pub(super) acceptor: TlsAcceptor,
    /// SHA-256 in hex, as browsers show it.
    pub(super) fingerprint: String,
    pub(super) pem: Pem,
}

/// A certificate as it is saved.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Pem {
    chain: String,
    key: String,
    pub(super) is_self_signed: bool,
}

impl Certificate {
    pub(super) fn of_operator(request: &PageLinkRequest) -> Result<Option<Self>, HttpError> {
        if request.certificate.is_empty() && request.key.is_empty() {
            return Ok(None);
        }
        let read = Self::from_pem(&request.certificate, &request.key, false).map(Some);
        read.map_err(|error| HttpError::invalid(format!("cannot use the certificate: {error}")))
    }

    pub(super) fn self_signed(host: &str) -> Result<Self, HttpError> {
        let signed = rcgen::generate_simple_self_signed([host.trim_matches(['[', ']']).to_owned()]);
        let read = signed
            .map_err(Into::into)
            .and_then(|it| Self::from_pem(&it.cert.pem(), &it.signing_key.serialize_pem(), true));
        read.map_err(|error| HttpError::new(500, format!("cannot make a certificate: {error}")))
    }

    pub(super) fn saved(pem: &Pem) -> Result<Self, HttpError> {
        Self::from_pem(&pem.chain, &pem.key, pem.is_self_signed).map_err(|error| {
            let text = format!("cannot use the saved certificate: {error}; run \"ui --off\"");
            HttpError::new(500, text)
        })
    }

    fn from_pem(chain: &str, key: &str, is_self_signed: bool) -> Result<Self, Box<dyn Error>> {
        let pem = Pem {
            chain: chain.to_owned(),
            key: key.to_owned(),
            is_self_signed,
        };
        let chain = CertificateDer::pem_slice_iter(chain.as_bytes());
        let chain = chain.collect::<Result<Vec<_>, _>>()?;
        let own = chain.first().ok_or("--tls-cert has no certificate")?;
        let fingerprint = hex::encode(Sha256::digest(own));
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| "--tls-key has no unencrypted private key")?;
        let config = ServerConfig::builder_with_provider(Arc::new(swarm_http::crypto_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, key)?;
        Ok(Self {
            acceptor: Arc::new(config).into(),
            fingerprint,
            pem,
        })
    }
}
