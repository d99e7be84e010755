//! A connection to a syslog server or a collector over TCP, TLS or a unix socket.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use socket2::{Domain, SockAddr, Socket, Type};

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a collector may neither read nor reply, unless an option says otherwise.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Stream {
    socket: TimedSocket,
    tls: Option<ClientConnection>,
    pub(crate) opened: Instant,
}

impl Stream {
    /// `address` is `unix:///PATH`, or `HOST:PORT` after another scheme.
    pub(crate) fn connect(address: &str, tls: Option<&Arc<ClientConfig>>) -> io::Result<Self> {
        Self::connect_within(address, tls, CONNECT_TIMEOUT)
    }

    /// The timeout applies to the connection to each of the server's addresses, and again to the
    /// handshake.
    pub(crate) fn connect_within(
        address: &str,
        tls: Option<&Arc<ClientConfig>>,
        timeout: Duration,
    ) -> io::Result<Self> {
        let (scheme, place) = address.split_once("://").unwrap_or_default();
        let open = |socket| {
            let deadline = Some(Instant::now() + timeout);
            let mut socket = TimedSocket { socket, deadline };
            let tls = tls.map(|config| handshake(config, place, &mut socket));
            let mut stream = Self {
                tls: tls.transpose()?,
                socket,
                opened: Instant::now(),
            };
            stream.set_timeouts(None, None)?;
            Ok(stream)
        };
        if scheme == "unix" {
            let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
            // This limits the wait for a server that accepts no connection.
            socket.set_write_timeout(Some(timeout))?;
            socket.connect(&SockAddr::unix(place)?)?;
            return open(socket);
        }
        let mut opened = Err(io::ErrorKind::NotFound.into());
        for server in place.to_socket_addrs()? {
            opened = opened.or_else(|_| open(TcpStream::connect_timeout(&server, timeout)?.into()));
        }
        opened
    }

    /// Limits each read and each write, in place of a deadline.
    pub(crate) fn set_timeouts(
        &mut self,
        read: Option<Duration>,
        write: Option<Duration>,
    ) -> io::Result<()> {
        let TimedSocket { socket, deadline } = &mut self.socket;
        *deadline = None;
        socket.set_read_timeout(read.or(Some(STALL_TIMEOUT)))?;
        socket.set_write_timeout(write.or(Some(STALL_TIMEOUT)))
    }

    /// Limits all further reads and writes together.
    pub(crate) fn set_deadline(&mut self, timeout: Duration) {
        self.socket.deadline = Some(Instant::now() + timeout);
    }

    /// Whether the server is still there, and silent. The first write after it has closed the
    /// connection would succeed, and be lost.
    pub(crate) fn is_open(&mut self) -> bool {
        self.poll().is_ok_and(|has_sent| !has_sent)
    }

    /// Returns whether the server has sent data, without waiting. Fails if it has closed the
    /// connection, with its TLS alert if there is one.
    pub(crate) fn poll(&mut self) -> io::Result<bool> {
        self.socket.socket.set_nonblocking(true)?;
        let read = self.read(&mut [0; 4096]);
        self.socket.socket.set_nonblocking(false)?;
        match read {
            Ok(0) => Err(io::ErrorKind::ConnectionAborted.into()),
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// After a failure the stream is only fit to be dropped.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        // It is not put back after a failure, so that the drop does not wait for the server again.
        let Some(mut tls) = self.tls.take() else {
            return self.socket.write_all(bytes);
        };
        let mut stream = rustls::Stream::new(&mut tls, &mut self.socket);
        stream.write_all(bytes)?;
        stream.flush()?;
        self.tls = Some(tls);
        Ok(())
    }

    /// Closing a socket with unread data, such as session tickets, sends a reset, and the server
    /// would lose the last lines.
    fn close_tls(&mut self) -> io::Result<()> {
        self.set_deadline(CLOSE_TIMEOUT);
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
            while tls.wants_write() {
                tls.write_tls(&mut self.socket)?;
            }
            self.socket.socket.shutdown(Shutdown::Write)?;
            io::copy(&mut self.socket, &mut io::sink())?;
        }
        Ok(())
    }
}

fn handshake(
    config: &Arc<ClientConfig>,
    server: &str,
    socket: &mut TimedSocket,
) -> io::Result<ClientConnection> {
    let (host, _port) = server.rsplit_once(':').unwrap_or_default();
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    let tls = ClientConnection::new(Arc::clone(config), name.map_err(io::Error::other)?);
    let mut tls = tls.map_err(io::Error::other)?;
    while tls.is_handshaking() {
        match tls.complete_io(socket) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(io::ErrorKind::TimedOut.into());
            }
            progress => progress?,
        };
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

/// A socket with an optional deadline. A timeout for each call would let a server that sends single
/// bytes hold the container's output up for hours.
#[derive(Debug)]
struct TimedSocket {
    socket: Socket,
    deadline: Option<Instant>,
}

impl TimedSocket {
    fn limit(&self, set: fn(&Socket, Option<Duration>) -> io::Result<()>) -> io::Result<()> {
        let Some(deadline) = self.deadline else {
            return Ok(());
        };
        let rest = deadline.saturating_duration_since(Instant::now());
        // The kernel counts microseconds, and takes 0 for no timeout.
        if rest.as_micros() == 0 {
            return Err(io::ErrorKind::TimedOut.into());
        }
        set(&self.socket, Some(rest))
    }
}

impl Read for TimedSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.limit(Socket::set_read_timeout)?;
        self.socket.read(buffer)
    }
}

impl Write for TimedSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[io::IoSlice::new(bytes)])
    }

    /// rustls has one attempt to send an alert together with what waits before it.
    fn write_vectored(&mut self, chunks: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.limit(Socket::set_write_timeout)?;
        self.socket
            .send_vectored_with_flags(chunks, nix::libc::MSG_NOSIGNAL)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use swarm_executor_base::tls::Verifier;

    use super::*;

    #[test]
    fn a_server_that_sends_single_bytes_is_given_up() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let timeout = Duration::from_secs(1);
        std::thread::spawn(move || {
            let (mut server, _) = listener.accept().unwrap();
            server.set_read_timeout(Some(timeout / 10)).unwrap();
            // The header of a handshake record of 16 KiB, then a byte after each read that has
            // waited in vain.
            let mut sent = server.write_all(&[22, 3, 3, 0x40, 0]);
            while sent.is_ok() {
                drop(server.read(&mut [0; 4096]));
                sent = server.write_all(&[0]);
            }
        });
        let tls = Arc::new(Verifier::accepting_any().client().with_no_client_auth());
        let opened = Stream::connect_within(&format!("tcp://{address}"), Some(&tls), timeout);
        let kind = opened.unwrap_err().kind();
        assert_eq!(kind, io::ErrorKind::TimedOut);
    }
}
