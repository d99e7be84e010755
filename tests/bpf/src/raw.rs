//! Raw frames: non-linear, or with a checksum that is offloaded to the NIC.
//!
//! The stack and drivers deliver a packet's headers in the linear part, so ordinary traffic never
//! shows what a program does otherwise. A packet socket with a virtio header (`PACKET_VNET_HDR`)
//! says how many bytes are linear; the rest of a frame longer than a page goes into pages of its
//! own (`packet_alloc_skb`, net/packet/af_packet.c).

use std::fs::File;
use std::io::{Error, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};

use anyhow::{Context as _, Result, ensure};
use nix::errno::Errno;
use nix::libc;
use swarm_testkit::netns::Netns;

/// `struct virtio_net_hdr` (linux/virtio_net.h), little-endian on the machines we build for.
pub(crate) type VirtioHeader = [u8; 10];
/// Of a frame that is whole and complete.
pub(crate) const PLAIN: VirtioHeader = [0; 10];
/// Offset of its `hdr_len`.
const HEADER_LENGTH_AT: usize = 2;
/// Offset of its `csum_start`, which `csum_offset` follows.
const CHECKSUM_START_AT: usize = 6;
/// In its first byte: the checksum is to be finished (`VIRTIO_NET_HDR_F_NEEDS_CSUM`).
const NEEDS_CHECKSUM: u8 = 1;
/// A shorter frame is always linear.
const PAGE: usize = 4096;

/// Sends an Ethernet frame out of an interface, with `linear_len` bytes in the linear part.
pub fn send_nonlinear(netns: &Netns, interface: &str, frame: &[u8], linear_len: u16) -> Result<()> {
    ensure!(
        frame.len() > PAGE,
        "a frame of {} bytes stays whole",
        frame.len()
    );
    let mut header = VirtioHeader::default();
    header[HEADER_LENGTH_AT..HEADER_LENGTH_AT + 2].copy_from_slice(&linear_len.to_ne_bytes());
    send(netns, interface, header, frame)
}

/// Sends an Ethernet frame as it is.
pub fn send_frame(netns: &Netns, interface: &str, frame: &[u8]) -> Result<()> {
    send(netns, interface, PLAIN, frame)
}

/// Sends an Ethernet frame whose checksum the NIC is to compute from `start` on, and to write
/// `offset` bytes after that.
pub fn send_with_checksum_at(
    netns: &Netns,
    interface: &str,
    frame: &[u8],
    (start, offset): (u16, u16),
) -> Result<()> {
    send(netns, interface, unfinished(start, offset), frame)
}

fn unfinished(start: u16, offset: u16) -> VirtioHeader {
    let mut header = VirtioHeader::default();
    header[0] = NEEDS_CHECKSUM;
    header[CHECKSUM_START_AT..CHECKSUM_START_AT + 2].copy_from_slice(&start.to_ne_bytes());
    header[CHECKSUM_START_AT + 2..].copy_from_slice(&offset.to_ne_bytes());
    header
}

fn send(netns: &Netns, interface: &str, header: VirtioHeader, frame: &[u8]) -> Result<()> {
    let message = [&header[..], frame].concat();
    netns.run(move || {
        let ifindex = nix::net::if_::if_nametoindex(interface)?;
        let mut socket = File::from(packet_socket(ifindex)?);
        let sent = socket.write(&message).context("sending a frame")?;
        ensure!(
            sent == message.len(),
            "{sent} of {} bytes sent",
            message.len()
        );
        Ok(())
    })
}

#[expect(unsafe_code, reason = "no crate here wraps this kind of socket")]
pub(crate) fn packet_socket(ifindex: u32) -> Result<OwnedFd> {
    // SAFETY: no pointers involved.
    let code = unsafe { libc::socket(libc::AF_PACKET, libc::SOCK_RAW | libc::SOCK_CLOEXEC, 0) };
    Errno::result(code).context("a packet socket")?;
    // SAFETY: just opened, and nothing else owns it.
    let socket = unsafe { OwnedFd::from_raw_fd(code) };
    let on: libc::c_int = 1;
    // SAFETY: the descriptor is open; `on` is readable for the length given.
    let code = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_PACKET,
            libc::PACKET_VNET_HDR,
            (&raw const on).cast(),
            libc::socklen_t::try_from(size_of_val(&on))?,
        )
    };
    Errno::result(code).context("PACKET_VNET_HDR")?;
    let address = libc::sockaddr_ll {
        sll_family: u16::try_from(libc::AF_PACKET)?,
        sll_protocol: 0,
        sll_ifindex: i32::try_from(ifindex)?,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    // SAFETY: the descriptor is open; `address` is readable for the length given.
    let code = unsafe {
        libc::bind(
            socket.as_raw_fd(),
            (&raw const address).cast(),
            libc::socklen_t::try_from(size_of_val(&address))?,
        )
    };
    ensure!(
        code == 0,
        "binding a packet socket: {}",
        Error::last_os_error()
    );
    Ok(socket)
}
