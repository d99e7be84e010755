//! TLS to a syslog server (RFC 5425).

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use swarm_core::logs::driver::SyslogTls;
use swarm_executor_base::tls::Verifier;
use swarm_executor_base::tls::pem::{certificates, unusable};

use super::connection::IO_TIMEOUT;

/// Reads the files that the options name. The error says which one cannot be used.
pub(super) fn config(files: &SyslogTls) -> io::Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match &files.ca_cert {
        Some(path) => certificates(path)?,
        None => rustls_native_certs::load_native_certs().certs,
    });
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let any = Arc::new(Verifier::accepting_any(&provider));
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?;
    let config = if files.skip_verify {
        config.dangerous().with_custom_certificate_verifier(any)
    } else {
        config.with_root_certificates(roots)
    };
    let Some((cert, key)) = &files.identity else {
        return Ok(Arc::new(config.with_no_client_auth()));
    };
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| unusable(key, &error))?;
    let config = config.with_client_auth_cert(certificates(cert)?, secret);
    Ok(Arc::new(config.map_err(|error| unusable(key, &error))?))
}

/// A socket that waits until a certain moment at most. A limit for each call would let a server
/// that sends single bytes hold the container's output up for hours.
#[derive(Debug)]
struct Timed {
    stream: TcpStream,
    deadline: Instant,
}

impl Timed {
    fn rest(&self) -> io::Result<Option<Duration>> {
        let rest = self.deadline.saturating_duration_since(Instant::now());
        if rest.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(Some(rest))
    }
}

impl Read for Timed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(self.rest()?)?;
        self.stream.read(buffer)
    }
}

impl Write for Timed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[io::IoSlice::new(bytes)])
    }

    /// rustls has one attempt to send an alert together with what waits before it.
    fn write_vectored(&mut self, chunks: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.stream.set_write_timeout(self.rest()?)?;
        self.stream.write_vectored(chunks)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A connection whose server has shown a valid certificate. Each of its methods returns within
/// [`IO_TIMEOUT`].
#[derive(Debug)]
pub(super) struct Session {
    tls: ClientConnection,
    socket: Timed,
    opened: Instant,
}

impl Session {
    /// `server` is `HOST:PORT`. The files are read for each connection, because certificates are
    /// renewed while containers run.
    pub(super) fn open(files: &SyslogTls, server: &str, stream: TcpStream) -> io::Result<Self> {
        let (host, _port) = server.rsplit_once(':').unwrap_or_default();
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let tls = ClientConnection::new(config(files)?, name.map_err(io::Error::other)?);
        let mut tls = tls.map_err(io::Error::other)?;
        // Each entry is written out before the next one is taken.
        tls.set_buffer_limit(None);
        let opened = Instant::now();
        let deadline = opened + IO_TIMEOUT;
        let mut socket = Timed { stream, deadline };
        while tls.is_handshaking() {
            tls.complete_io(&mut socket)?;
        }
        Ok(Self {
            tls,
            socket,
            opened,
        })
    }

    /// Fails with [`io::ErrorKind::InvalidData`] if the server does not want this client. In TLS
    /// 1.3 it checks the client's certificate after the handshake, and then sends an alert or just
    /// hangs up.
    pub(super) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.socket.deadline = Instant::now() + IO_TIMEOUT;
        let sent = self.poll_server().and_then(|()| {
            self.tls.writer().write_all(bytes)?;
            self.write_out()
        });
        match sent {
            Err(error) if self.opened.elapsed() < IO_TIMEOUT => Err(refusal(error)),
            sent => sent,
        }
    }

    /// Takes what the server has sent meanwhile, without waiting.
    fn poll_server(&mut self) -> io::Result<()> {
        self.socket.stream.set_nonblocking(true)?;
        let read = self.tls.read_tls(&mut self.socket.stream);
        self.socket.stream.set_nonblocking(false)?;
        match read {
            Err(nothing) if nothing.kind() == io::ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(error),
            Ok(bytes) => {
                let state = self.tls.process_new_packets().map_err(refusal)?;
                if bytes == 0 || state.peer_has_closed() {
                    return Err(io::ErrorKind::ConnectionAborted.into());
                }
                Ok(())
            }
        }
    }

    fn write_out(&mut self) -> io::Result<()> {
        while self.tls.wants_write() {
            self.tls.write_tls(&mut self.socket)?;
        }
        Ok(())
    }

    /// Waits until the server has read everything. A socket that is closed with unread data, such
    /// as the server's session tickets, sends a reset, and the server then loses the last lines.
    pub(super) fn close(mut self) -> io::Result<()> {
        self.socket.deadline = Instant::now() + IO_TIMEOUT;
        self.tls.send_close_notify();
        self.write_out()?;
        self.socket.stream.shutdown(Shutdown::Write)?;
        io::copy(&mut self.socket, &mut io::sink()).map(drop)
    }
}

fn refusal(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_server_that_sends_single_bytes_is_given_up() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let stream = TcpStream::connect(address).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        server.set_read_timeout(Some(IO_TIMEOUT / 10)).unwrap();
        std::thread::spawn(move || {
            // The header of a handshake record of 16 KiB, then a byte after each read that has
            // waited in vain.
            let mut sent = server.write_all(&[22, 3, 3, 0x40, 0]);
            while sent.is_ok() {
                drop(server.read(&mut [0; 4096]));
                sent = server.write_all(&[0]);
            }
        });
        let opened = Session::open(&SyslogTls::default(), &address.to_string(), stream);
        let kind = opened.unwrap_err().kind();
        assert!(
            matches!(kind, io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock),
            "{kind}"
        );
    }
}
