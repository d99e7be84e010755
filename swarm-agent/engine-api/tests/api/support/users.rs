//! The users' root of the fake cluster, and clients of the TLS port.

use std::{
    net::SocketAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::{ClientConfig, RootCertStore, pki_types::PrivateKeyDer};
use sha2::{Digest as _, Sha256};
use swarm_agent_engine_api::{Role, ServerIdentity};
use swarm_model::requests::Grant;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{Engine, world::now};

type Root = CertifiedIssuer<'static, KeyPair>;

static ROOT: LazyLock<Root> = LazyLock::new(new_root);

pub(crate) fn new_root() -> Root {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn signed(root: &Root, name: &str) -> (rcgen::Certificate, KeyPair) {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().unwrap();
    (params.signed_by(&key, root).unwrap(), key)
}

pub(crate) fn server_identity() -> ServerIdentity {
    let (certificate, key) = signed(&ROOT, "localhost");
    ServerIdentity {
        ca_pem: ROOT.pem(),
        cert_pem: certificate.pem(),
        key_pem: key.serialize_pem(),
    }
}

pub(crate) struct User {
    port: SocketAddr,
    connector: TlsConnector,
    pub(crate) fingerprint: String,
}

impl Engine {
    /// Adds a user that is named after its role. With `release` it has all present services.
    pub(crate) fn user(&self, role: Role) -> User {
        let user = self.client_of(&ROOT, role.name());
        let mut state = self.world.lock();
        let services = state.services.keys().filter(|_| role == Role::Release);
        let grant = Grant {
            role,
            services: services.cloned().collect(),
            allows_host_root: false,
            allows_logs: false,
            expires_at: now() + Duration::from_hours(1),
        };
        state.grants.insert(user.fingerprint.clone(), grant);
        user
    }

    pub(crate) fn client_of(&self, root: &Root, name: &str) -> User {
        let (certificate, key) = signed(root, name);
        let mut roots = RootCertStore::empty();
        roots.add(ROOT.der().clone()).unwrap();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::new(swarm_http::crypto_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate.der().clone()], key);
        User {
            port: self.tls,
            connector: Arc::new(config.unwrap()).into(),
            fingerprint: hex::encode(Sha256::digest(certificate.der())),
        }
    }
}

impl User {
    pub(crate) async fn connect(&self) -> TlsStream<TcpStream> {
        let stream = TcpStream::connect(self.port).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let name = "localhost".try_into().unwrap();
        self.connector.connect(name, stream).await.unwrap()
    }
}
