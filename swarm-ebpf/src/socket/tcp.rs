//! What the kernel knows about the TCP socket that has sent a packet. A packet keeps its socket when
//! it passes a veth. Those of sandboxed runtimes, and those that a task forwards, have none.

use crate::global::global;
use crate::packet::Packet;
use crate::shared::{Shared, field, load};

#[cfg(target_arch = "bpf")]
mod kernel {
    use aya_ebpf::bindings::bpf_tcp_sock;
    use aya_ebpf::btf_maps::SkStorage;
    use aya_ebpf::helpers::generated;
    use aya_ebpf::macros::btf_map;
    use core::ffi::c_void;
    use core::ptr;
    use swarm_abi::maps::Retransmits;

    use super::Shared;

    #[btf_map(name = "retransmits")]
    static RETRANSMITS: SkStorage<Retransmits> = SkStorage::new();

    /// `None` for a socket that is not TCP's, and for a connection request or one in `TIME_WAIT`.
    #[inline(always)]
    pub fn info(socket: *mut c_void) -> Option<&'static Shared<bpf_tcp_sock>> {
        if socket.is_null() {
            return None;
        }
        // SAFETY: the socket of the program's context.
        let info = unsafe { generated::bpf_tcp_sock(socket.cast()) };
        // SAFETY: null, or valid as long as the packet.
        unsafe { Shared::from_ptr(info) }
    }

    /// Zero for a socket that has had none.
    #[inline(always)]
    pub fn retransmits(socket: *mut c_void) -> Option<&'static Shared<Retransmits>> {
        let map = (&raw const RETRANSMITS).cast_mut().cast();
        // SAFETY: the socket of the program's context. The flag to create is 1 (linux/bpf.h).
        let kept = unsafe { generated::bpf_sk_storage_get(map, socket, ptr::null_mut(), 1) };
        // SAFETY: null, or plain data that lives as long as the socket.
        unsafe { Shared::from_ptr(kept.cast()) }
    }
}

/// The host has no sockets.
#[cfg(not(target_arch = "bpf"))]
mod kernel {
    use aya_ebpf::bindings::bpf_tcp_sock;
    use core::ffi::c_void;
    use swarm_abi::maps::Retransmits;

    use super::Shared;

    pub fn info(_: *mut c_void) -> Option<&'static Shared<bpf_tcp_sock>> {
        None
    }

    pub fn retransmits(_: *mut c_void) -> Option<&'static Shared<Retransmits>> {
        None
    }
}

/// The figures of a socket; zero without one.
#[derive(Default)]
pub struct TcpSocket {
    /// Its smoothed round-trip time in microseconds.
    pub rtt_us: u32,
    /// The segments that it has retransmitted since its figures were last taken.
    pub retransmissions: u32,
}

/// The kernel keeps eight times the value (`struct tcp_sock`, linux/tcp.h).
#[inline(always)]
fn rtt_us(info: &Shared<aya_ebpf::bindings::bpf_tcp_sock>) -> u32 {
    load!(info.srtt_us).div_ceil(8)
}

impl TcpSocket {
    /// Reads only the round-trip time, for a TCP segment from a veth.
    #[inline(always)]
    pub fn rtt_us(packet: Packet) -> u32 {
        kernel::info(packet.socket()).map_or(0, rtt_us)
    }

    /// Takes the figures of a packet's socket. `is_own`: the packet is a TCP segment from a veth. One
    /// from the underlay still has its socket if the other node is a namespace of this machine.
    #[inline(always)]
    pub fn of(packet: Packet, is_own: bool) -> Self {
        let Some(info) = is_own.then(|| kernel::info(packet.socket())).flatten() else {
            return Self::default();
        };
        Self {
            rtt_us: rtt_us(info),
            retransmissions: match load!(info.total_retrans) {
                0 => 0,
                _ => take_retransmissions(packet),
            },
        }
    }
}

#[global]
fn take_retransmissions(packet: Packet) -> u32 {
    let socket = packet.socket();
    let Some(info) = kernel::info(socket) else {
        return 0;
    };
    let total = load!(info.total_retrans);
    let Some(kept) = kernel::retransmits(socket) else {
        return 0;
    };
    let counted = field!(kept.counted).replace(total);
    if counted != 0 {
        return total.saturating_sub(counted);
    }
    // The socket may be older than the map. Its present loss is all that is new then.
    total.min(
        load!(info.lost_out)
            .wrapping_add(load!(info.retrans_out))
            .wrapping_add(1),
    )
}
