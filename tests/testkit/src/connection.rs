//! TCP connections whose two ends are both in the test's hands, and floods of datagrams around
//! them.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrIn, bind, connect, setsockopt, socket, sockopt,
};
use nix::sys::time::{TimeVal, TimeValLike as _};

use crate::netns::Netns;

/// Deadline for every step: a connection, a response.
pub const DEADLINE: Duration = Duration::from_secs(5);

/// An address and port as sockets take them.
pub fn at(addr: [u8; 4], port: u16) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from(addr), port)
}

/// Listens on every address of a namespace. Accepting fails when no client connects in time.
pub fn listen(netns: &Netns, port: u16) -> Result<TcpListener> {
    let listener = netns.run(move || Ok(TcpListener::bind(at([0; 4], port))?))?;
    setsockopt(&listener, sockopt::ReceiveTimeout, &limit())?;
    Ok(listener)
}

/// [`DEADLINE`] as socket options take it.
fn limit() -> TimeVal {
    TimeVal::seconds(DEADLINE.as_secs().cast_signed())
}

/// Connects from a chosen source port, which other connections may use as well; 0 lets the kernel
/// choose. In the calling thread's namespace.
pub fn connect_from(sport: u16, to: SocketAddrV4) -> Result<TcpStream> {
    connect_as(at([0; 4], sport), to)
}

/// The same from a chosen address as well; 0.0.0.0 lets the kernel choose.
pub fn connect_as(source: SocketAddrV4, to: SocketAddrV4) -> Result<TcpStream> {
    let socket = socket(
        AddressFamily::Inet,
        SockType::Stream,
        SockFlag::SOCK_CLOEXEC,
        None,
    )?;
    setsockopt(&socket, sockopt::SendTimeout, &limit())?;
    setsockopt(&socket, sockopt::ReceiveTimeout, &limit())?;
    if source != at([0; 4], 0) {
        setsockopt(&socket, sockopt::ReuseAddr, &true)?;
        bind(socket.as_raw_fd(), &SockaddrIn::from(source))?;
    }
    connect(socket.as_raw_fd(), &SockaddrIn::from(to))
        .with_context(|| format!("{source} to {to}"))?;
    Ok(TcpStream::from(socket))
}

/// The sequence number and the acknowledgement of an idle socket's next segment.
pub fn next_numbers(stream: &TcpStream) -> Result<(u32, u32)> {
    // linux/tcp.h
    const RECEIVE_QUEUE: i32 = 1;
    const SEND_QUEUE: i32 = 2;
    const ON: i32 = 1;
    const OFF_WITHOUT_PROBE: i32 = -1;
    let number_of = |queue| {
        set_tcp_option(stream, libc::TCP_REPAIR_QUEUE, queue)?;
        tcp_option(stream, libc::TCP_QUEUE_SEQ)
    };
    set_tcp_option(stream, libc::TCP_REPAIR, ON)?;
    let numbers = (number_of(SEND_QUEUE)?, number_of(RECEIVE_QUEUE)?);
    set_tcp_option(stream, libc::TCP_REPAIR, OFF_WITHOUT_PROBE)?;
    Ok(numbers)
}

fn set_tcp_option(stream: &TcpStream, name: i32, value: i32) -> nix::Result<()> {
    let (fd, value) = (stream.as_raw_fd(), (&raw const value).cast());
    #[expect(unsafe_code, reason = "nix does not know these options")]
    // SAFETY: the value has four bytes, and outlives the call.
    let code = unsafe { libc::setsockopt(fd, libc::IPPROTO_TCP, name, value, 4) };
    Errno::result(code).map(drop)
}

fn tcp_option(stream: &TcpStream, name: i32) -> nix::Result<u32> {
    let (mut value, mut length) = (0_u32, 4);
    let (fd, place) = (stream.as_raw_fd(), (&raw mut value).cast());
    #[expect(unsafe_code, reason = "nix does not know these options")]
    // SAFETY: the place has four bytes, and outlives the call.
    let code = unsafe { libc::getsockopt(fd, libc::IPPROTO_TCP, name, place, &raw mut length) };
    Errno::result(code).map(|_| value)
}

/// Both ends of a connection.
#[derive(Debug)]
pub struct Connection {
    /// Who has connected.
    pub client: TcpStream,
    /// Who has accepted.
    pub server: TcpStream,
}

impl Connection {
    /// Connects to an address that leads to the listener.
    pub fn open(
        netns: &Netns,
        sport: u16,
        to: SocketAddrV4,
        listener: &TcpListener,
    ) -> Result<Self> {
        let client = netns.run(move || connect_from(sport, to))?;
        let (server, _) = listener.accept().context("no client has connected")?;
        server.set_read_timeout(Some(DEADLINE))?;
        Ok(Self { client, server })
    }

    /// The server sends first, and each side must receive the other's byte.
    pub fn check(&mut self, word: u8) -> Result<()> {
        let mut received = [0];
        self.server.write_all(&[word])?;
        self.client
            .read_exact(&mut received)
            .context("the client")?;
        ensure!(received == [word], "the client received {received:?}");
        self.client.write_all(&[word])?;
        self.server
            .read_exact(&mut received)
            .context("the server")?;
        ensure!(received == [word], "the server received {received:?}");
        Ok(())
    }
}

/// Sends every datagram to a port of a namespace back to its sender, until the process ends.
pub fn echo(netns: &Netns, port: u16) -> Result<()> {
    let socket = netns.run(move || Ok(UdpSocket::bind(at([0; 4], port))?))?;
    std::thread::spawn(move || -> Result<()> {
        let mut buffer = [0; 8_192];
        loop {
            let (length, from) = socket.recv_from(&mut buffer)?;
            socket.send_to(&buffer[..length], from)?;
        }
    });
    Ok(())
}

/// Makes many flows of at least three packets each to an address behind which is [`echo`].
pub fn flood(netns: &Netns, to: SocketAddrV4, flows: u16) -> Result<()> {
    // Above the port on which nodes accept VXLAN: no response goes there.
    const FIRST_PORT: u16 = 5000;
    netns.run(move || {
        let mut buffer = [0; 64];
        for sport in FIRST_PORT..FIRST_PORT + flows {
            let socket = UdpSocket::bind(at([0; 4], sport))?;
            socket.set_read_timeout(Some(DEADLINE))?;
            socket.connect(SocketAddr::from(to))?;
            for _ in 0..2 {
                socket.send(b"flood")?;
                socket
                    .recv(&mut buffer)
                    .with_context(|| format!("flow {sport}"))?;
            }
        }
        Ok(())
    })
}
