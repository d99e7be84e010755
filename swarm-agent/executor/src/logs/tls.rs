//! TLS to a syslog server (RFC 5425).

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use swarm_core::logs::SyslogTls;

/// Reads the files that the options name. The error says which one cannot be used.
pub(super) fn config(files: &SyslogTls) -> io::Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match &files.ca_cert {
        Some(path) => certificates(path)?,
        None => rustls_native_certs::load_native_certs().certs,
    });
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots);
    let Some((cert, key)) = &files.identity else {
        return Ok(Arc::new(config.with_no_client_auth()));
    };
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| unusable(key, &error))?;
    let config = config.with_client_auth_cert(certificates(cert)?, secret);
    Ok(Arc::new(config.map_err(|error| unusable(key, &error))?))
}

fn certificates(path: &str) -> io::Result<Vec<CertificateDer<'static>>> {
    let all = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match all {
        Ok(all) if all.is_empty() => Err(unusable(path, &"it contains no certificate")),
        Ok(all) => Ok(all),
        Err(error) => Err(unusable(path, &error)),
    }
}

fn unusable(path: &str, why: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(format!("{path} cannot be used for TLS: {why}"))
}

/// A connection whose server has shown a valid certificate.
#[derive(Debug)]
pub(super) struct Session(StreamOwned<ClientConnection, TcpStream>);

impl Session {
    /// `server` is `HOST:PORT`. The stream's time limit for writing becomes that for reading, too.
    pub(super) fn open(
        config: &Arc<ClientConfig>,
        server: &str,
        mut stream: TcpStream,
    ) -> io::Result<Self> {
        let (host, _port) = server.rsplit_once(':').unwrap_or_default();
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let session = ClientConnection::new(Arc::clone(config), name.map_err(io::Error::other)?);
        let mut session = session.map_err(io::Error::other)?;
        stream.set_read_timeout(stream.write_timeout()?)?;
        while session.is_handshaking() {
            session.complete_io(&mut stream)?;
        }
        Ok(Self(StreamOwned::new(session, stream)))
    }

    pub(super) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)?;
        self.0.flush()
    }

    /// Waits until the server has read everything. A socket that is closed with unread data, such as the server's session tickets, sends
    /// a reset, and the server then loses the last lines.
    pub(super) fn close(mut self) -> io::Result<()> {
        /// More than the tickets of any server.
        const UNREAD_BYTES: u64 = 64 * 1024;
        self.0.conn.send_close_notify();
        self.0.flush()?;
        self.0.sock.shutdown(std::net::Shutdown::Write)?;
        io::copy(&mut self.0.sock.take(UNREAD_BYTES), &mut io::sink()).map(drop)
    }
}
