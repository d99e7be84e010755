//! The connection to a syslog server at `tcp://`, `tcp+tls://`, `udp://` or `unix://`. It is made
//! with the first line, and again after a failure.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs as _, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, UnixAddr};
use swarm_core::logs::driver::SyslogTls;

use super::tls::Session;

/// How long a server may take for a line before it is no longer waited for.
pub(super) const IO_TIMEOUT: Duration = Duration::from_secs(1);
/// A server is left alone this many times as long as its failure took. So it takes a small part of
/// the container's time at most.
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
    Tcp(TcpStream),
    Tls(Box<Session>),
    Udp(UdpSocket),
    Unix(UnixStream),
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

    /// Sends an entry, which may be lost. In a stream it must show where it ends. Now and then a
    /// failure returns a line for the user.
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

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(Socket::Tls(session)) = self.socket.take() {
            // Nothing else could be done for the last lines.
            drop(session.close());
        }
    }
}

impl Socket {
    fn open(address: &str, tls: Option<&SyslogTls>) -> io::Result<Self> {
        let (scheme, place) = address.split_once("://").unwrap_or_default();
        if scheme == "unix" {
            return Self::unix(place);
        }
        let mut opened = Err(io::ErrorKind::NotFound.into());
        for server in place.to_socket_addrs()? {
            opened = opened.or_else(|_| match (scheme, tls) {
                ("udp", _) => Self::udp(server),
                (_, None) => Ok(Self::Tcp(Self::tcp(server)?)),
                (_, Some(tls)) => {
                    let session = Session::open(tls, place, Self::tcp(server)?)?;
                    Ok(Self::Tls(Box::new(session)))
                }
            });
        }
        opened
    }

    fn unix(path: &str) -> io::Result<Self> {
        let (family, flags) = (AddressFamily::Unix, SockFlag::SOCK_CLOEXEC);
        let stream = UnixStream::from(socket::socket(family, SockType::Stream, flags, None)?);
        // This also limits the wait for a server that accepts no connection.
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        socket::connect(stream.as_raw_fd(), &UnixAddr::new(path)?)?;
        Ok(Self::Unix(stream))
    }

    fn tcp(server: SocketAddr) -> io::Result<TcpStream> {
        let stream = TcpStream::connect_timeout(&server, IO_TIMEOUT)?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        Ok(stream)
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
            Self::Tcp(stream) => stream.write_all(entry)?,
            Self::Tls(session) => session.send(entry)?,
            Self::Unix(stream) => stream.write_all(entry)?,
            // The first error may be the refusal of an earlier datagram, which a new socket would
            // not fix.
            Self::Udp(socket) => drop(socket.send(entry).or_else(|_| socket.send(entry))?),
        }
        Ok(self)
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
