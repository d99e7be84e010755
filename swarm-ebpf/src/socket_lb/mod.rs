//! Socket-level load balancing: cgroup programs change the address that a process passes to
//! `connect` or `sendmsg`, and restore it in `getpeername` and `recvmsg`.
//!
//! - `vip`: a task connects to a VIP; `packets`: what such a socket sends;
//! - `published_ports`: a host process connects to a published port;
//! - `dns`: a task queries its resolver.
//!
//! The root cgroup sees every process of the machine, including containers and other nodes on it.
//! What counts is the network namespace of the socket.

mod dns;
mod packets;
mod published_ports;
mod vip;

use swarm_abi::verdict::{Program, Verdict};

pub use self::packets::{count_packet, is_balanced, note_segment};
use crate::socket::SockAddr;

/// What a program returns to let the process proceed, or to have its call fail with `EPERM`.
const ALLOWED: i32 = 1;
const REFUSED: i32 = 0;

/// Redirects a connection or a datagram, if its destination is one of the above. Returns the
/// program's result.
#[inline(always)]
pub fn to_backend(sock: SockAddr, program: Program) -> i32 {
    if dns::redirect_query(sock) || !sock.is_in_host_netns() {
        vip::to_backend(sock, program);
        return ALLOWED;
    }
    if published_ports::to_backend(sock, program) == Verdict::Drop {
        REFUSED
    } else {
        ALLOWED
    }
}

/// Restores the address that the process has passed, in place of the backend's.
#[inline(always)]
pub fn from_backend(sock: SockAddr, program: Program) {
    if dns::restore_reply(sock) || !sock.is_in_host_netns() {
        vip::restore_vip(sock);
        return;
    }
    published_ports::from_backend(sock, program);
}
