//! A connection to a collector over TCP, TLS or a unix socket.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use socket2::{Domain, SockAddr, Socket, Type};

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a collector may neither read nor reply, unless an option says otherwise.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Stream {
    socket: Socket,
    tls: Option<ClientConnection>,
    pub(super) opened: Instant,
}

impl Stream {
    /// `address` is `unix:///PATH`, or `HOST:PORT` after another scheme.
    pub(super) fn connect(address: &str, tls: Option<&Arc<ClientConfig>>) -> io::Result<Self> {
        let (scheme, place) = address.split_once("://").unwrap_or_default();
        let mut socket = if scheme == "unix" {
            let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
            // This limits the wait for a server that accepts no connection.
            socket.set_write_timeout(Some(CONNECT_TIMEOUT))?;
            socket.connect(&SockAddr::unix(place)?)?;
            socket
        } else {
            let mut opened = Err(io::ErrorKind::NotFound.into());
            for server in place.to_socket_addrs()? {
                opened = opened.or_else(|_| TcpStream::connect_timeout(&server, CONNECT_TIMEOUT));
            }
            Socket::from(opened?)
        };
        socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        let tls = tls.map(|config| handshake(config, place, &mut socket));
        let stream = Self {
            tls: tls.transpose()?,
            socket,
            opened: Instant::now(),
        };
        stream.set_timeouts(None, None)?;
        Ok(stream)
    }

    pub(super) fn set_timeouts(
        &self,
        read: Option<Duration>,
        write: Option<Duration>,
    ) -> io::Result<()> {
        self.socket.set_read_timeout(read.or(Some(STALL_TIMEOUT)))?;
        self.socket.set_write_timeout(write.or(Some(STALL_TIMEOUT)))
    }

    /// Whether the server is still there. The first write after it has closed the connection would
    /// succeed, and be lost.
    pub(super) fn is_open(&mut self) -> bool {
        if self.socket.set_nonblocking(true).is_err() {
            return false;
        }
        let read = self.read(&mut [0]);
        let is_silent = read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        self.socket.set_nonblocking(false).is_ok() && is_silent
    }

    pub(super) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else {
            return self.socket.write_all(bytes);
        };
        let mut stream = rustls::Stream::new(tls, &mut self.socket);
        stream.write_all(bytes)?;
        stream.flush()
    }

    /// Closing a socket with unread data, such as session tickets, sends a reset, and the server
    /// would lose the last lines.
    fn close_tls(&mut self) -> io::Result<()> {
        self.set_timeouts(Some(CLOSE_TIMEOUT), Some(CLOSE_TIMEOUT))?;
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
            tls.write_tls(&mut self.socket)?;
            self.socket.shutdown(Shutdown::Write)?;
            io::copy(&mut Read::take(&self.socket, 1 << 16), &mut io::sink())?;
        }
        Ok(())
    }
}

fn handshake(
    config: &Arc<ClientConfig>,
    server: &str,
    socket: &mut Socket,
) -> io::Result<ClientConnection> {
    let (host, _port) = server.rsplit_once(':').unwrap_or_default();
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    let tls = ClientConnection::new(Arc::clone(config), name.map_err(io::Error::other)?);
    let mut tls = tls.map_err(io::Error::other)?;
    while tls.is_handshaking() {
        tls.complete_io(socket)?;
    }
    Ok(tls)
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(tls, &mut self.socket).read(buffer),
            None => self.socket.read(buffer),
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        drop(self.close_tls());
    }
}
