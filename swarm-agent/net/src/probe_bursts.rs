//! The bursts of TCP in a network test. A write of several segments leaves as one GSO packet, so it
//! meets the NIC's segmentation offload, which no datagram does.
//!
//! TCP repairs the loss of such a packet with single segments, so each end counts its
//! retransmissions. The client sends a burst and gets one back. Then it sends a byte, and the reply
//! is the server's count.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use nix::{errno::Errno, libc};
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::{task::JoinSet, time::timeout};

/// Six segments or more, and within the initial window at a usual MTU.
const BURST_BYTES: usize = 8000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(6);

/// Makes one exchange. Returns the client's retransmissions, and the server's if they arrive in
/// time. Fails if no connection is established.
pub async fn exchange(socket: TcpSocket, server: SocketAddr) -> io::Result<(u8, Option<u8>)> {
    let mut stream = timeout(CONNECT_TIMEOUT, socket.connect(server)).await??;
    let talk = async {
        let mut burst = vec![0; BURST_BYTES];
        stream.write_all(&burst).await?;
        stream.read_exact(&mut burst).await?;
        stream.write_u8(0).await?;
        stream.read_u8().await
    };
    let reported = timeout(TIMEOUT, talk).await.ok().and_then(Result::ok);
    Ok((retransmissions(&stream)?, reported))
}

/// Replies to clients until it is dropped.
pub async fn serve(listener: TcpListener) {
    let mut clients = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        clients.spawn(reply(stream));
    }
}

async fn reply(mut stream: TcpStream) -> io::Result<()> {
    let mut burst = vec![0; BURST_BYTES];
    stream.read_exact(&mut burst).await?;
    stream.write_all(&burst).await?;
    stream.read_u8().await?;
    stream.write_u8(retransmissions(&stream)?).await?;
    stream.read_u8().await.map(drop) // the client closes first
}

/// A socket that closes with a reset, because an orphan would keep its namespace alive.
pub(crate) fn socket(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    Ok(socket)
}

#[expect(unsafe_code, reason = "no crate here wraps TCP_INFO")]
fn retransmissions(stream: &TcpStream) -> io::Result<u8> {
    // SAFETY: the struct has only integers, for which zero is valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = libc::socklen_t::try_from(size_of_val(&info)).map_err(io::Error::other)?;
    let (socket, place) = (stream.as_raw_fd(), (&raw mut info).cast());
    // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes.
    Errno::result(unsafe {
        libc::getsockopt(
            socket,
            libc::SOL_TCP,
            libc::TCP_INFO,
            place,
            &raw mut length,
        )
    })?;
    Ok(u8::try_from(info.tcpi_total_retrans).unwrap_or(u8::MAX))
}
