//! The connection to a syslog server at `tcp://`, `tcp+tls://`, `udp://` or `unix://`. It is made
//! with the first line, and again after a failure.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::time::{Duration, Instant};

use swarm_model::logs::driver::SyslogTls;

use super::{stream::Stream, tls};

/// How long a server may take for a line before it is no longer waited for.
pub(super) const IO_TIMEOUT: Duration = Duration::from_secs(1);
/// Backoff, as a multiple of the failed attempt's duration. It keeps a failing server to a small
/// part of the container's time.
const PAUSE_FACTOR: u32 = 20;
/// The shortest time between two warnings in a container's log.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

#[derive(Debug)]
pub(super) struct Connection {
    address: String,
    tls: Option<SyslogTls>,
    socket: Option<Socket>,
    /// Lines before this moment are not sent.
    paused_until: Instant,
    warned: Option<Instant>,
}

#[derive(Debug)]
enum Socket {
    Plain(Box<Stream>),
    Tls(Box<Stream>),
    Udp(UdpSocket),
}

impl Connection {
    pub(super) fn to(address: &str, tls: Option<SyslogTls>) -> Self {
        Self {
            address: address.to_owned(),
            tls,
            socket: None,
            paused_until: Instant::now(),
            warned: None,
        }
    }

    /// Whether the last entry was sent.
    pub(super) const fn is_open(&self) -> bool {
        self.socket.is_some()
    }

    /// Sends an entry, which may be lost. In a stream it must show where it ends. Returns a
    /// rate-limited warning on failure.
    pub(super) fn send(&mut self, entry: &[u8]) -> Option<String> {
        use io::ErrorKind::{InvalidData, TimedOut, WouldBlock};
        let begin = Instant::now();
        if begin < self.paused_until {
            return None;
        }
        // A server that was restarted gets the entry over a new connection. One that does not read,
        // or has refused us, would do the same again.
        let sent = match self.socket.take().map(|socket| socket.send(entry)) {
            Some(Ok(socket)) => Ok(socket),
            Some(Err(error)) if matches!(error.kind(), InvalidData | TimedOut | WouldBlock) => {
                Err(error)
            }
            Some(Err(_)) | None => {
                Socket::open(&self.address, self.tls.as_ref()).and_then(|new| new.send(entry))
            }
        };
        let error = sent.map(|socket| self.socket = Some(socket)).err()?;
        // The handshake before a refusal has taken its time earlier.
        let least = if self.tls.is_some() {
            IO_TIMEOUT
        } else {
            Duration::ZERO
        };
        self.paused_until = Instant::now() + least.max(begin.elapsed() * PAUSE_FACTOR);
        if self
            .warned
            .is_some_and(|at| at.elapsed() < WARNING_INTERVAL)
        {
            return None;
        }
        self.warned = Some(begin);
        Some(format!(
            "log lines do not reach the syslog server {}: {error}\n",
            self.address
        ))
    }
}

impl Socket {
    /// The TLS files are read for each connection, because certificates are renewed while
    /// containers run.
    fn open(address: &str, tls: Option<&SyslogTls>) -> io::Result<Self> {
        if let Some(place) = address.strip_prefix("udp://") {
            let mut opened = Err(io::ErrorKind::NotFound.into());
            for server in place.to_socket_addrs()? {
                opened = opened.or_else(|_| Self::udp(server));
            }
            return opened;
        }
        let config = tls.map(tls::config).transpose()?;
        let stream = Box::new(Stream::connect_within(
            address,
            config.as_ref(),
            IO_TIMEOUT,
        )?);
        Ok(if config.is_some() {
            Self::Tls(stream)
        } else {
            Self::Plain(stream)
        })
    }

    fn udp(server: SocketAddr) -> io::Result<Self> {
        let own: SocketAddr = if server.is_ipv4() {
            (Ipv4Addr::UNSPECIFIED, 0).into()
        } else {
            (Ipv6Addr::UNSPECIFIED, 0).into()
        };
        let socket = UdpSocket::bind(own)?;
        socket.connect(server)?;
        Ok(Self::Udp(socket))
    }

    /// Returns the socket if it can take the next entry.
    fn send(mut self, entry: &[u8]) -> io::Result<Self> {
        match &mut self {
            Self::Plain(stream) => {
                stream.set_deadline(IO_TIMEOUT);
                stream.poll()?;
                stream.send(entry)?;
            }
            Self::Tls(stream) => send_over_tls(stream, entry)?,
            // The first error may be the refusal of an earlier datagram, which a new socket would
            // not fix.
            Self::Udp(socket) => drop(socket.send(entry).or_else(|_| socket.send(entry))?),
        }
        Ok(self)
    }
}

/// Fails with [`io::ErrorKind::InvalidData`] if the server does not want this client. In TLS 1.3 it
/// checks the client's certificate after the handshake, and then sends an alert or just hangs up.
fn send_over_tls(stream: &mut Stream, entry: &[u8]) -> io::Result<()> {
    stream.set_deadline(IO_TIMEOUT);
    match stream.poll().and_then(|_| stream.send(entry)) {
        Err(error) if stream.opened.elapsed() < IO_TIMEOUT => {
            Err(io::Error::new(io::ErrorKind::InvalidData, error))
        }
        sent => sent,
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::os::unix::net::UnixListener;

    use super::*;

    /// Sends two entries and hangs up.
    fn send_to(address: &str) {
        let mut connection = Connection::to(address, None);
        connection.send(b"one\n");
        connection.send(b"two\n");
        assert!(connection.socket.is_some(), "{address}");
    }

    #[test]
    fn syslog_servers_are_reached_by_name_and_over_streams() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        send_to(&format!("tcp://{}", tcp.local_addr().unwrap()));
        assert_eq!(
            io::read_to_string(tcp.accept().unwrap().0).unwrap(),
            "one\ntwo\n"
        );

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let unix = UnixListener::bind(&path).unwrap();
        send_to(&format!("unix://{}", path.display()));
        assert_eq!(
            io::read_to_string(unix.accept().unwrap().0).unwrap(),
            "one\ntwo\n"
        );

        let udp = UdpSocket::bind("localhost:0").unwrap();
        udp.set_read_timeout(Some(30 * IO_TIMEOUT)).unwrap();
        send_to(&format!(
            "udp://localhost:{}",
            udp.local_addr().unwrap().port()
        ));
        let mut buffer = [0; 9];
        let length = udp.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"one\n");
    }

    #[test]
    fn the_line_after_a_server_has_closed_the_connection_is_not_lost() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut connection =
            Connection::to(&format!("tcp://{}", server.local_addr().unwrap()), None);
        connection.send(b"one\n");
        io::Read::read_exact(&mut server.accept().unwrap().0, &mut [0; 4]).unwrap();
        // The FIN has arrived when a read returns.
        let Some(Socket::Plain(stream)) = &mut connection.socket else {
            panic!("there is a connection");
        };
        stream.set_timeouts(None, None).unwrap();
        assert_eq!(io::read_to_string(stream).unwrap(), "");
        connection.send(b"two\n");
        drop(connection);
        server.set_nonblocking(true).unwrap();
        assert_eq!(
            io::read_to_string(server.accept().unwrap().0).unwrap(),
            "two\n"
        );
    }

    #[test]
    fn a_broken_connection_is_made_again_and_a_server_that_does_not_read_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let server = UnixListener::bind(&path).unwrap();
        server.set_nonblocking(true).unwrap();
        let mut connection = Connection::to(&format!("unix://{}", path.display()), None);
        connection.send(b"one\n");
        let (first, _) = server.accept().unwrap();
        first.shutdown(std::net::Shutdown::Both).unwrap();
        connection.send(b"two\n");
        let (second, _) = server.accept().unwrap();
        while connection.socket.is_some() {
            connection.send(b"more\n");
        }
        connection.send(b"lost\n");
        assert!(
            server.accept().is_err(),
            "no new connection during the pause"
        );
        assert!(
            io::read_to_string(second)
                .unwrap()
                .starts_with("two\nmore\n")
        );
    }
}
