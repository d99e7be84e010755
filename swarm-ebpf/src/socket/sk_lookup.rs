//! Look-ups of sockets that the node's own processes have. Packets for them are not translated.

use aya_ebpf::bindings::{
    bpf_sock, bpf_sock_tuple, bpf_sock_tuple__bindgen_ty_1 as Ends,
    bpf_sock_tuple__bindgen_ty_1__bindgen_ty_1 as EndsV4,
    bpf_sock_tuple__bindgen_ty_1__bindgen_ty_2 as EndsV6,
};
use aya_ebpf::helpers::{bpf_sk_lookup_udp, bpf_sk_release, bpf_skc_lookup_tcp};
use core::ffi::c_void;
use swarm_common::Addr;
use swarm_common::hdr::ipv4;

/// Length of the arguments for an IPv4 look-up.
const SIZE: u32 = size_of::<EndsV4>() as u32;
/// The network namespace of the program's interface or socket: `BPF_F_CURRENT_NETNS`, which is -1 (linux/bpf.h).
const HERE: u64 = u64::MAX;

/// Whether a connected or listening socket of the node receives packets with these addresses and ports.
#[inline(always)]
pub fn receives(context: *mut c_void, proto: u8, ends: &mut bpf_sock_tuple) -> bool {
    if proto == ipv4::TCP {
        tcp(context, ends, SIZE)
    } else if proto == ipv4::UDP {
        udp(context, ends, SIZE)
    } else {
        false
    }
}

/// Whether the UDP socket that receives these datagrams is bound to their destination address, not
/// to 0.0.0.0.
#[inline(never)]
pub fn is_bound_udp(context: *mut c_void, ends: &mut bpf_sock_tuple) -> bool {
    // SAFETY: a valid context; the ends are initialised as far as said.
    let socket = unsafe { bpf_sk_lookup_udp(context, ends, SIZE, HERE, 0) };
    if socket.is_null() {
        return false;
    }
    // SAFETY: the look-up took a reference, so the socket is valid.
    let bound_be = unsafe { (*socket).src_ip4 };
    is_there(socket) && bound_be != 0
}

/// Whether a socket of the node receives what is sent to `::1`.
#[inline(always)]
pub fn receives_v6(context: *mut c_void, proto: u8, dport_be: u16) -> bool {
    const SIZE: u32 = size_of::<EndsV6>() as u32;
    let mut ends = bpf_sock_tuple {
        __bindgen_anon_1: Ends {
            ipv6: EndsV6 {
                saddr: Addr::LOOPBACK.words_be,
                daddr: Addr::LOOPBACK.words_be,
                sport: 0,
                dport: dport_be,
            },
        },
    };
    if proto == ipv4::TCP {
        tcp(context, &mut ends, SIZE)
    } else {
        udp(context, &mut ends, SIZE)
    }
}

#[inline(never)]
fn tcp(context: *mut c_void, ends: &mut bpf_sock_tuple, size: u32) -> bool {
    // SAFETY: a valid context; the ends are initialised as far as said.
    is_there(unsafe { bpf_skc_lookup_tcp(context, ends, size, HERE, 0) })
}

#[inline(never)]
fn udp(context: *mut c_void, ends: &mut bpf_sock_tuple, size: u32) -> bool {
    // SAFETY: as above.
    is_there(unsafe { bpf_sk_lookup_udp(context, ends, size, HERE, 0) })
}

/// Builds the arguments of [`receives`].
#[inline(always)]
pub fn ends(src: Addr, dst: Addr, sport_be: u16, dport_be: u16) -> bpf_sock_tuple {
    bpf_sock_tuple {
        __bindgen_anon_1: Ends {
            ipv4: EndsV4 {
                saddr: src.to_be32(),
                daddr: dst.to_be32(),
                sport: sport_be,
                dport: dport_be,
            },
        },
    }
}

#[inline(always)]
fn is_there(socket: *mut bpf_sock) -> bool {
    if socket.is_null() {
        return false;
    }
    // SAFETY: the look-up took a reference.
    unsafe { bpf_sk_release(socket.cast()) };
    true
}
