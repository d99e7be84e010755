//! The TLS handshake. The leader signs the port's certificate anew for new connections, so it has
//! the host of a user that was created a moment ago, and needs no renewal.

use std::{error::Error, sync::Arc, time::Duration};

use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::{NoServerSessionStorage, WebPkiClientVerifier},
};
use sha2::{Digest as _, Sha256};
use tokio::{
    net::TcpStream,
    sync::Mutex,
    time::{Instant, sleep_until, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use crate::{Api, ServerIdentity, preconditions::check_manager};

/// The least time between two requests to the leader. Connections that arrive meanwhile share one.
const FETCH_PAUSE: Duration = Duration::from_millis(20);
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

type Failure = Box<dyn Error + Send + Sync>;

/// A certificate of the users' root, whose private key the client has shown.
#[derive(Clone, Debug)]
pub(super) struct Certificate {
    pub(super) name: String,
    pub(super) fingerprint: String,
}

pub(super) struct Acceptor {
    api: Api,
    /// When the last request began, and the last configuration, or why there has been none.
    last: Mutex<(Instant, Result<Arc<ServerConfig>, String>)>,
}

impl Acceptor {
    pub(super) fn new(api: Api) -> Self {
        let last = Mutex::new((Instant::now(), Err(String::new())));
        Self { api, last }
    }

    /// The error is the reason for the audit log.
    pub(super) async fn accept(
        &self,
        stream: TcpStream,
    ) -> Result<(TlsStream<TcpStream>, Certificate), String> {
        let accepted = TlsAcceptor::from(self.config().await?).accept(stream).await;
        let stream = accepted.map_err(|error| error.to_string())?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let certificate = chain.first().and_then(read);
        Ok((stream, certificate.ok_or("the certificate names no user")?))
    }

    /// After a failure the last configuration stays, so that clients get the reason over HTTP.
    async fn config(&self) -> Result<Arc<ServerConfig>, String> {
        let arrived = Instant::now();
        let mut last = self.last.lock().await;
        if last.0 <= arrived {
            sleep_until(last.0 + FETCH_PAUSE).await;
            let began = Instant::now();
            let fetched = timeout(FETCH_TIMEOUT, self.fetch()).await;
            let fetched = fetched.unwrap_or_else(|_| Err("the swarm has no leader".into()));
            if fetched.is_ok() || last.1.is_err() {
                last.1 = fetched.map_err(|error| format!("no certificate for this port: {error}"));
            }
            last.0 = began;
        }
        last.1.clone()
    }

    async fn fetch(&self) -> Result<Arc<ServerConfig>, Failure> {
        check_manager(&self.api.swarm.membership().await)?;
        Ok(Arc::new(config(
            &self.api.control.server_identity().await?,
        )?))
    }
}

fn config(identity: &ServerIdentity) -> Result<ServerConfig, Failure> {
    let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes());
    let provider = Arc::new(swarm_http::crypto_provider());
    let mut roots = RootCertStore::empty();
    roots.add(certificate(&identity.ca_pem)?)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier.build()?)
        .with_single_cert(vec![certificate(&identity.cert_pem)?], key)?;
    // No configuration lasts long enough to resume a session.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn read(der: &CertificateDer<'_>) -> Option<Certificate> {
    let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
    let name = parsed.subject().iter_common_name().next()?.as_str().ok()?;
    Some(Certificate {
        name: name.to_owned(),
        fingerprint: hex::encode(Sha256::digest(der)),
    })
}
