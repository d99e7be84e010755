//! The certificate and the trusted root of this node, in the form that connections use. They can be
//! replaced while connections are open. Also reads the identity of a peer from its certificate.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme,
    client::{
        ResolvesClientCert, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ClientHello, ResolvesServerCert, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
};
use swarm_model::{
    ca::Validity,
    id::NodeId,
    time::Timestamp,
    types::{CertificateIssuer, NodeTls, Role},
};

use super::{
    Credentials, MANAGER_NAME, TlsError, WORKER_NAME,
    issuer::{issuer_of, parse},
    verify::{client_builder, parse_chain, parse_key, parse_roots, provider},
};

/// The identity in a node's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Common name.
    pub node_id: NodeId,
    /// Organisational unit.
    pub role: Role,
    /// Organisation: the cluster's identifier.
    pub cluster: String,
    /// Start of the certificate's validity, in seconds since the epoch.
    pub not_before_secs: i64,
    /// End of the certificate's validity, in seconds since the epoch.
    pub not_after_secs: i64,
}

impl Peer {
    /// Reads the subject of a certificate. It counts only once TLS has verified the chain.
    pub fn from_der(der: &[u8]) -> Result<Self, TlsError> {
        let cert = parse(der)?;
        let subject = cert.subject();
        let text = |attribute: Option<&x509_parser::x509::AttributeTypeAndValue<'_>>| {
            attribute
                .and_then(|found| found.as_str().ok())
                .map_or_default(str::to_owned)
        };
        let name = text(subject.iter_common_name().next());
        let unit = text(subject.iter_organizational_unit().next());
        let role = match unit.as_str() {
            MANAGER_NAME => Role::Manager,
            WORKER_NAME => Role::Worker,
            _ => return Err(TlsError::Role(unit)),
        };
        let node_id = name
            .parse::<NodeId>()
            .ok()
            .filter(|id| !id.is_empty())
            .ok_or(TlsError::NodeId(name))?;
        Ok(Self {
            node_id,
            role,
            cluster: text(subject.iter_organization().next()),
            not_before_secs: cert.validity().not_before.timestamp(),
            not_after_secs: cert.validity().not_after.timestamp(),
        })
    }

    /// When the certificate is valid.
    pub fn validity(&self) -> Validity {
        let at = |seconds: i64| moment(u64::try_from(seconds).unwrap_or(0));
        Validity {
            not_before: at(self.not_before_secs),
            not_after: at(self.not_after_secs),
        }
    }
}

fn moment(seconds: u64) -> Timestamp {
    Timestamp::default() + Duration::from_secs(seconds)
}

/// See [`Validity::verification_time`]. The time is never before `now`, so an unverified
/// certificate cannot revive an expired chain.
fn verification_time(leaf: &CertificateDer<'_>, now: UnixTime) -> UnixTime {
    Peer::from_der(leaf).map_or(now, |peer| {
        let time = peer.validity().verification_time(moment(now.as_secs()));
        UnixTime::since_unix_epoch(Duration::from_nanos(time.0))
    })
}

/// Everything that changes together when the certificate or the root is replaced.
#[derive(Debug)]
struct Material {
    certified: Arc<CertifiedKey>,
    servers: Arc<WebPkiServerVerifier>,
    clients: Arc<dyn ClientCertVerifier>,
    peer: Peer,
    ca_pem: String,
    issuer: CertificateIssuer,
}

impl Material {
    fn new(credentials: &Credentials) -> Result<Self, TlsError> {
        let chain = parse_chain(&credentials.cert_chain_pem)?;
        let peer = Peer::from_der(chain.first().ok_or(TlsError::NoCertificate)?)?;
        let key = parse_key(&credentials.key_pem)?;
        let certified = CertifiedKey::from_der(chain, key, provider())?;
        let roots = Arc::new(parse_roots(&credentials.ca_pem)?);
        Ok(Self {
            certified: Arc::new(certified),
            servers: WebPkiServerVerifier::builder_with_provider(
                Arc::clone(&roots),
                Arc::clone(provider()),
            )
            .build()?,
            clients: WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider()))
                .allow_unauthenticated()
                .build()?,
            peer,
            ca_pem: credentials.ca_pem.clone(),
            issuer: issuer_of(&credentials.cert_chain_pem, &credentials.ca_pem)?,
        })
    }
}

/// This node's certificate, key and trusted root. They can be replaced while connections are open.
#[derive(Debug)]
pub struct Identity {
    material: ArcSwap<Material>,
}

impl Identity {
    /// Makes an identity from PEM texts. Fails if the key does not belong to the certificate.
    pub fn new(credentials: &Credentials) -> Result<Arc<Self>, TlsError> {
        Ok(Arc::new(Self {
            material: ArcSwap::from_pointee(Material::new(credentials)?),
        }))
    }

    /// Replaces the certificates. New connections use the new ones, and existing connections do not
    /// change.
    pub fn replace(&self, credentials: &Credentials) -> Result<(), TlsError> {
        self.material.store(Arc::new(Material::new(credentials)?));
        Ok(())
    }

    /// The identity in this node's own certificate.
    pub fn this_node(&self) -> Peer {
        self.material.load().peer.clone()
    }

    /// The trusted root certificate, PEM.
    pub fn ca_pem(&self) -> String {
        self.material.load().ca_pem.clone()
    }

    /// The facts about this node's certificate that the node reports to the cluster.
    pub fn facts(&self) -> NodeTls {
        let material = self.material.load();
        NodeTls {
            trust_root: material.ca_pem.clone(),
            issuer_subject: material.issuer.subject.clone(),
            issuer_public_key: material.issuer.public_key.clone(),
        }
    }

    /// The TLS configuration for connections to other nodes.
    pub fn client_config(self: &Arc<Self>) -> Result<ClientConfig, TlsError> {
        Ok(client_builder()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(self) as Arc<dyn ServerCertVerifier>)
            .with_client_cert_resolver(Arc::clone(self) as Arc<dyn ResolvesClientCert>))
    }

    /// The TLS configuration for the port that other nodes connect to. The handshake also accepts
    /// clients without a certificate, because a joining node does not have one. Each call checks
    /// the caller's rights.
    pub fn server_config(self: &Arc<Self>) -> Result<ServerConfig, TlsError> {
        let mut config = ServerConfig::builder_with_provider(Arc::clone(provider()))
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(Arc::clone(self) as Arc<dyn ClientCertVerifier>)
            .with_cert_resolver(Arc::clone(self) as Arc<dyn ResolvesServerCert>);
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }
}

impl ResolvesServerCert for Identity {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.material.load().certified))
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.material.load().certified))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ServerCertVerifier for Identity {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.material.load().servers.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            verification_time(end_entity, now),
        )
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let material = self.material.load();
        ServerCertVerifier::verify_tls12_signature(&*material.servers, message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let material = self.material.load();
        ServerCertVerifier::verify_tls13_signature(&*material.servers, message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.material.load().servers.supported_verify_schemes()
    }
}

impl ClientCertVerifier for Identity {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[] // the list is borrowed, so it could not change with a rotation
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let material = self.material.load();
        material.clients.verify_client_cert(
            end_entity,
            intermediates,
            verification_time(end_entity, now),
        )
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let material = self.material.load();
        material.clients.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let material = self.material.load();
        material.clients.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.material.load().clients.supported_verify_schemes()
    }
}
