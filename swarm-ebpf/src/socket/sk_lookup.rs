//! Lookups of sockets that the node's own processes have. Packets for them are not translated.

use aya_ebpf::bindings::{
    bpf_sock, bpf_sock_tuple, bpf_sock_tuple__bindgen_ty_1 as SockTuple,
    bpf_sock_tuple__bindgen_ty_1__bindgen_ty_2 as SockTupleV6,
};
use aya_ebpf::helpers::{bpf_sk_lookup_udp, bpf_sk_release, bpf_skc_lookup_tcp};
use core::ffi::c_void;
use swarm_common::Addr;
use swarm_common::hdr::ipproto;

use crate::ip::{Family, Ip};

/// The network namespace of the program's interface or socket: `BPF_F_CURRENT_NETNS`, which is -1
/// (linux/bpf.h).
const HERE: u64 = u64::MAX;

/// Whether a connected or listening socket of the node receives packets with these addresses and
/// ports.
#[inline(always)]
pub fn receives(context: *mut c_void, proto: u8, tuple: &mut bpf_sock_tuple) -> bool {
    if proto == ipproto::TCP {
        tcp(context, tuple, Ip::SOCK_TUPLE_LEN)
    } else if proto == ipproto::UDP {
        udp(context, tuple, Ip::SOCK_TUPLE_LEN)
    } else {
        false
    }
}

/// Whether the UDP socket that receives these datagrams is bound to their destination address, not
/// to 0.0.0.0.
#[inline(never)]
pub fn is_bound_udp(context: *mut c_void, tuple: &mut bpf_sock_tuple) -> bool {
    // SAFETY: a valid context; the ends are initialised as far as said.
    let socket = unsafe { bpf_sk_lookup_udp(context, tuple, Ip::SOCK_TUPLE_LEN, HERE, 0) };
    if socket.is_null() {
        return false;
    }
    // SAFETY: the lookup took a reference, so the socket is valid.
    let is_bound = Ip::is_bound(unsafe { &*socket });
    release(socket) && is_bound
}

/// Whether a socket of the node receives what is sent to `::1`.
#[inline(always)]
pub fn receives_v6(context: *mut c_void, proto: u8, dport_be: u16) -> bool {
    const SIZE: u32 = size_of::<SockTupleV6>() as u32;
    let mut tuple = bpf_sock_tuple {
        __bindgen_anon_1: SockTuple {
            ipv6: SockTupleV6 {
                saddr: Addr::LOOPBACK.words_be,
                daddr: Addr::LOOPBACK.words_be,
                sport: 0,
                dport: dport_be,
            },
        },
    };
    if proto == ipproto::TCP {
        tcp(context, &mut tuple, SIZE)
    } else {
        udp(context, &mut tuple, SIZE)
    }
}

#[inline(never)]
fn tcp(context: *mut c_void, tuple: &mut bpf_sock_tuple, size: u32) -> bool {
    // SAFETY: a valid context; the ends are initialised as far as said.
    release(unsafe { bpf_skc_lookup_tcp(context, tuple, size, HERE, 0) })
}

#[inline(never)]
fn udp(context: *mut c_void, tuple: &mut bpf_sock_tuple, size: u32) -> bool {
    // SAFETY: as above.
    release(unsafe { bpf_sk_lookup_udp(context, tuple, size, HERE, 0) })
}

#[inline(always)]
fn release(socket: *mut bpf_sock) -> bool {
    if socket.is_null() {
        return false;
    }
    // SAFETY: the lookup took a reference.
    unsafe { bpf_sk_release(socket.cast()) };
    true
}
