//! A relay on a host of the lab from two TCP ports to the agent's socket. One port terminates TLS
//! and demands a client's certificate.

use std::{
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use swarm_testkit::lab::Host;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream, UnixStream},
    runtime::{Builder, Runtime},
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{RootCertStore, ServerConfig, server::WebPkiClientVerifier},
};

pub(super) const PLAIN_PORT: u16 = 2375;
pub(super) const TLS_PORT: u16 = 2376;

type Identity = CertifiedIssuer<'static, KeyPair>;

/// Serves until the runtime is dropped. Writes `ca.pem`, `cert.pem` and `key.pem` for a client, and
/// `other-ca.pem`, which has signed nothing.
pub(super) fn start(host: &Host, directory: &Path) -> Runtime {
    let ca = identity("ca", None);
    let client = identity("client", Some(&ca));
    fs::create_dir_all(directory).unwrap();
    for (name, pem) in [
        ("ca.pem", ca.pem()),
        ("cert.pem", client.pem()),
        ("key.pem", client.key().serialize_pem()),
        ("other-ca.pem", identity("other", None).pem()),
    ] {
        fs::write(directory.join(name), pem).unwrap();
    }
    let tls = acceptor(&ca, &identity(&host.ip().to_string(), Some(&ca)));
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_io().build().unwrap();
    for (port, tls) in [(PLAIN_PORT, None), (TLS_PORT, Some(tls))] {
        let address = SocketAddr::from((host.ip(), port));
        let bind = || Ok(runtime.block_on(TcpListener::bind(address))?);
        let (listener, socket) = (host.netns().run(bind).unwrap(), host.socket());
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, tls.clone(), socket.clone()));
            }
        });
    }
    runtime
}

/// A root, if it has no issuer.
fn identity(name: &str, issuer: Option<&Identity>) -> Identity {
    let mut parameters = CertificateParams::new([name.to_owned()]).unwrap();
    parameters.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().unwrap();
    if let Some(issuer) = issuer {
        return CertifiedIssuer::signed_by(parameters, key, issuer).unwrap();
    }
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(parameters, key).unwrap()
}

fn acceptor(ca: &Identity, server: &Identity) -> TlsAcceptor {
    let (provider, mut roots) = (
        Arc::new(swarm_http::crypto_provider()),
        RootCertStore::empty(),
    );
    roots.add(ca.der().clone()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let key = server.key().serialize_der().try_into().unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_single_cert(vec![server.der().clone()], key);
    Arc::new(config.unwrap()).into()
}

/// Each direction ends by itself.
async fn relay(mut client: TcpStream, tls: Option<TlsAcceptor>, socket: PathBuf) -> io::Result<()> {
    let mut engine = UnixStream::connect(socket).await?;
    let Some(tls) = tls else {
        return copy_bidirectional(&mut client, &mut engine).await.map(drop);
    };
    if let Ok(mut secured) = tls.accept(&mut client).await {
        copy_bidirectional(&mut secured, &mut engine).await?;
    }
    // Closing with a request unread would reset the connection, and could overtake the alert.
    tokio::io::copy(&mut client, &mut tokio::io::sink()).await?;
    Ok(())
}
