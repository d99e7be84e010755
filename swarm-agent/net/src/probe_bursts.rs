//! The bursts of TCP in a network test. A write of several segments leaves as one GSO packet, so it
//! meets the NIC's segmentation offload, which no datagram does.
//!
//! TCP repairs the loss of such a packet with single segments, so each end counts its
//! retransmissions. The client sends a burst and gets one back. Then it sends a byte, and the reply
//! says whether the server had to repeat its burst.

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
/// The retransmissions from which a burst counts as lost. A tail loss probe is one.
const LOST_SEGMENTS: u32 = 3;
const TIMEOUT: Duration = Duration::from_secs(6);

/// The burst that was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lost {
    Request,
    Reply,
}

/// Makes one exchange. A connection that is not established has lost no burst.
pub async fn exchange(socket: TcpSocket, server: SocketAddr) -> Option<Lost> {
    let mut stream = timeout(TIMEOUT / 2, socket.connect(server))
        .await
        .ok()?
        .ok()?;
    let talk = async {
        let mut burst = vec![0; BURST_BYTES];
        stream.write_all(&burst).await?;
        stream.read_exact(&mut burst).await?;
        stream.write_u8(0).await?;
        stream.read_u8().await
    };
    let is_reply_lost = match timeout(TIMEOUT, talk).await {
        Ok(verdict) => verdict.ok()? != 0,
        Err(_elapsed) => true,
    };
    if has_lost_burst(&stream).ok()? {
        return Some(Lost::Request);
    }
    is_reply_lost.then_some(Lost::Reply)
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
    stream.write_u8(has_lost_burst(&stream)?.into()).await?;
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
fn has_lost_burst(stream: &TcpStream) -> io::Result<bool> {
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
    Ok(info.tcpi_total_retrans >= LOST_SEGMENTS)
}
