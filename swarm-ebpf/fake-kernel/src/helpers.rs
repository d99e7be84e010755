//! The kernel's helper functions (`man 7 bpf-helpers`).
//!
//! Those that change a packet follow net/core/filter.c, as far as a program can see it.
#![expect(
    clippy::missing_safety_doc,
    reason = "as in `aya_ebpf`: a context is the one the program was given, other pointers are valid for the length given"
)]
#![expect(
    clippy::cast_possible_truncation,
    reason = "the kernel's arguments are wider than what they carry"
)]

use std::ffi::c_void;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ptr::{self, NonNull};

use crate::bindings::{
    __sk_buff, BPF_F_ADJ_ROOM_ENCAP_L3_IPV4, BPF_F_ADJ_ROOM_ENCAP_L3_IPV6, BPF_F_MARK_MANGLED_0,
    BPF_F_PSEUDO_HDR, bpf_adj_room_mode::BPF_ADJ_ROOM_NET, bpf_fib_lookup, bpf_redir_neigh,
    bpf_sock, bpf_sock_tuple, bpf_tunnel_key, bpf_xfrm_state,
};
use crate::kernel::{self, Redirect};
use crate::packet::{ETHERNET, Packet};

/// Errors as the kernel returns them (asm-generic/errno-base.h, errno.h).
const EFAULT: i64 = -14;
const EINVAL: i64 = -22;
const ENOMEM: i64 = -12;
const ENOTSUPP: i64 = -524;

/// What every redirect returns; the program's own result is what counts (`TC_ACT_REDIRECT`).
const REDIRECTED: i64 = 7;

/// `BPF_F_INGRESS` (linux/bpf.h).
const INGRESS: u64 = 1;

const IPV4: usize = 20;
const IPV6: usize = 40;
const ETHER_TYPE_IPV4: u32 = 0x0800_u16.to_be() as u32;
const ETHER_TYPE_IPV6: u32 = 0x86dd_u16.to_be() as u32;
/// `AF_INET6` (linux/socket.h).
const INET6: u32 = 10;

fn packet<'a>(skb: *mut __sk_buff) -> &'a mut Packet {
    // SAFETY: `run` has given the program a pointer to a whole `Packet`, which nothing else uses
    // meanwhile.
    unsafe { &mut *skb.cast::<Packet>() }
}

/// An address as the kernel's structs have it.
fn address(words_be: [u32; 4], is_v6: bool) -> IpAddr {
    let words = words_be.map(u32::from_be);
    if is_v6 {
        Ipv6Addr::from_bits(
            words
                .iter()
                .fold(0, |all, word| all << 32 | u128::from(*word)),
        )
        .into()
    } else {
        Ipv4Addr::from_bits(words[0]).into()
    }
}

/// Helpers for which `aya_ebpf` has another function of the same name.
pub mod generated {
    use super::{EFAULT, c_void};

    /// There is no kernel memory here.
    pub unsafe fn bpf_probe_read_kernel(_dst: *mut c_void, _size: u32, _src: *const c_void) -> i64 {
        EFAULT
    }
}

pub unsafe fn bpf_ktime_get_ns() -> u64 {
    kernel::time_ns()
}

pub unsafe fn bpf_ktime_get_coarse_ns() -> u64 {
    kernel::time_ns()
}

pub unsafe fn bpf_jiffies64() -> u64 {
    kernel::ticks()
}

pub unsafe fn bpf_get_prandom_u32() -> u32 {
    kernel::random()
}

pub unsafe fn bpf_get_netns_cookie(_context: *mut c_void) -> u64 {
    kernel::netns_cookie()
}

pub unsafe fn bpf_get_socket_cookie(_context: *mut c_void) -> u64 {
    kernel::socket_cookie()
}

pub unsafe fn bpf_redirect(ifindex: u32, flags: u64) -> i64 {
    kernel::set_redirect(if flags & INGRESS == 0 {
        Redirect::Interface(ifindex)
    } else {
        Redirect::Arrival(ifindex)
    });
    REDIRECTED
}

pub unsafe fn bpf_redirect_peer(ifindex: u32, _flags: u64) -> i64 {
    kernel::set_redirect(Redirect::Peer(ifindex));
    REDIRECTED
}

pub unsafe fn bpf_redirect_neigh(
    ifindex: u32,
    next_hop: *mut bpf_redir_neigh,
    _size: i32,
    _flags: u64,
) -> i64 {
    let next_hop = NonNull::new(next_hop).map(|next_hop| {
        // SAFETY: not null, so it is initialised and as long as said.
        let next_hop = unsafe { next_hop.as_ref() };
        // SAFETY: every content is valid.
        address(
            unsafe { next_hop.__bindgen_anon_1.ipv6_nh },
            next_hop.nh_family == INET6,
        )
    });
    kernel::set_redirect(Redirect::Neighbour(ifindex, next_hop));
    REDIRECTED
}

pub unsafe fn bpf_skb_pull_data(skb: *mut __sk_buff, len: u32) -> i64 {
    if packet(skb).pull(len as usize) {
        0
    } else {
        ENOMEM
    }
}

pub unsafe fn bpf_skb_load_bytes(
    skb: *const c_void,
    offset: u32,
    to: *mut c_void,
    len: u32,
) -> i64 {
    let packet = packet(skb.cast_mut().cast());
    let Some(bytes) = packet.part(offset as usize, len as usize) else {
        return EFAULT;
    };
    // SAFETY: as the caller promises; the packet is no memory of the program's.
    unsafe { ptr::copy_nonoverlapping(bytes.as_ptr(), to.cast(), bytes.len()) };
    0
}

pub unsafe fn bpf_skb_store_bytes(
    skb: *mut __sk_buff,
    offset: u32,
    from: *const c_void,
    len: u32,
    _flags: u64,
) -> i64 {
    // SAFETY: as the caller promises.
    let bytes = unsafe { std::slice::from_raw_parts(from.cast(), len as usize) };
    if packet(skb).write(offset as usize, bytes) {
        0
    } else {
        EFAULT
    }
}

/// No driver here provides a checksum over the whole frame.
pub unsafe fn bpf_csum_update(_skb: *mut __sk_buff, _sum: u32) -> i64 {
    ENOTSUPP
}

pub unsafe fn bpf_skb_change_proto(skb: *mut __sk_buff, ether_type_be: u16, _flags: u64) -> i64 {
    let packet = packet(skb);
    let is_done = match (packet.context.protocol, u32::from(ether_type_be)) {
        (ETHER_TYPE_IPV4, ETHER_TYPE_IPV6) => packet.grow(ETHERNET, IPV6 - IPV4),
        (ETHER_TYPE_IPV6, ETHER_TYPE_IPV4) => packet.shrink(ETHERNET, IPV6 - IPV4),
        _ => return ENOTSUPP,
    };
    packet.context.protocol = ether_type_be.into();
    if is_done { 0 } else { ENOMEM }
}

pub unsafe fn bpf_skb_change_type(skb: *mut __sk_buff, kind: u32) -> i64 {
    packet(skb).context.pkt_type = kind;
    0
}

pub unsafe fn bpf_skb_vlan_pop(skb: *mut __sk_buff) -> i64 {
    let context = &mut packet(skb).context;
    (context.vlan_present, context.vlan_tci) = (0, 0);
    0
}

pub unsafe fn bpf_skb_change_tail(skb: *mut __sk_buff, len: u32, _flags: u64) -> i64 {
    if (len as usize) < ETHERNET {
        return EINVAL;
    }
    packet(skb).resize(len as usize);
    0
}

pub unsafe fn bpf_skb_change_head(skb: *mut __sk_buff, bytes: u32, _flags: u64) -> i64 {
    if packet(skb).grow(0, bytes as usize) {
        0
    } else {
        ENOMEM
    }
}

/// No packet enters a tunnel here.
pub unsafe fn bpf_skb_set_tunnel_key(
    _skb: *mut __sk_buff,
    _key: *mut bpf_tunnel_key,
    _size: u32,
    _flags: u64,
) -> i64 {
    EINVAL
}

pub unsafe fn bpf_skb_get_tunnel_key(
    skb: *mut __sk_buff,
    key: *mut bpf_tunnel_key,
    _size: u32,
    _flags: u64,
) -> i64 {
    let Some((vni, sender)) = packet(skb).tunnel else {
        return EINVAL;
    };
    // SAFETY: the program passes its own key.
    let key = unsafe { &mut *key };
    key.tunnel_id = vni;
    key.__bindgen_anon_1.remote_ipv6 = [sender.to_bits(), 0, 0, 0];
    0
}

/// No packet was decrypted here.
pub unsafe fn bpf_skb_get_xfrm_state(
    _skb: *mut __sk_buff,
    _index: u32,
    _state: *mut bpf_xfrm_state,
    _size: u32,
    _flags: u64,
) -> i64 {
    EINVAL
}

/// The routing table of a machine that forwards nothing, as in a new network namespace
/// (`BPF_FIB_LKUP_RET_FWD_DISABLED`).
pub unsafe fn bpf_fib_lookup(
    _context: *mut c_void,
    _params: *mut bpf_fib_lookup,
    _size: i32,
    _flags: u32,
) -> i64 {
    5
}

pub unsafe fn bpf_clone_redirect(skb: *mut __sk_buff, ifindex: u32, flags: u64) -> i64 {
    packet(skb).copy_to(ifindex, flags & INGRESS != 0);
    0
}

pub unsafe fn bpf_skb_adjust_room(
    skb: *mut __sk_buff,
    difference: i32,
    mode: u32,
    flags: u64,
) -> i64 {
    const MOST: usize = 0xfff;
    let packet = packet(skb);
    let bytes = difference.unsigned_abs() as usize;
    if bytes > MOST {
        return EFAULT;
    }
    let header = match packet.context.protocol {
        ETHER_TYPE_IPV4 => IPV4,
        ETHER_TYPE_IPV6 => IPV6,
        _ => return ENOTSUPP,
    };
    let at = if mode == BPF_ADJ_ROOM_NET {
        ETHERNET + header
    } else {
        ETHERNET
    };
    if difference < 0 && packet.len() < ETHERNET + header + bytes {
        return ENOTSUPP;
    }
    let is_done = if difference < 0 {
        packet.shrink(at, bytes)
    } else {
        packet.grow(at, bytes)
    };
    if flags & u64::from(BPF_F_ADJ_ROOM_ENCAP_L3_IPV4) != 0 {
        packet.context.protocol = ETHER_TYPE_IPV4;
    } else if flags & u64::from(BPF_F_ADJ_ROOM_ENCAP_L3_IPV6) != 0 {
        packet.context.protocol = ETHER_TYPE_IPV6;
    }
    if is_done { 0 } else { ENOMEM }
}

pub unsafe fn bpf_l3_csum_replace(
    skb: *mut __sk_buff,
    offset: u32,
    from: u64,
    to: u64,
    size: u64,
) -> i64 {
    let Some(place) = packet(skb).word(offset as usize) else {
        return EFAULT;
    };
    let sum = u16::from_ne_bytes(*place);
    *place = match size {
        2 => sum::replace2(sum, from as u16, to as u16),
        4 => sum::replace4(sum, from as u32, to as u32),
        _ => return EINVAL,
    }
    .to_ne_bytes();
    0
}

pub unsafe fn bpf_l4_csum_replace(
    skb: *mut __sk_buff,
    offset: u32,
    from: u64,
    to: u64,
    flags: u64,
) -> i64 {
    /// What "no checksum" would be over UDP (`CSUM_MANGLED_0`).
    const MANGLED: [u8; 2] = [0xff; 2];
    let is_optional = flags & u64::from(BPF_F_MARK_MANGLED_0) != 0;
    let is_pseudo = flags & u64::from(BPF_F_PSEUDO_HDR) != 0;
    let packet = packet(skb);
    let is_partial = packet.has_partial_checksum;
    let Some(place) = packet.word(offset as usize) else {
        return EFAULT;
    };
    let sum = u16::from_ne_bytes(*place);
    if is_optional && sum == 0 {
        return 0;
    }
    let (from, to) = (from as u32, to as u32);
    if !is_partial {
        *place = sum::replace4(sum, from, to).to_ne_bytes();
    } else if is_pseudo {
        *place = sum::replace_partial(sum, from, to).to_ne_bytes();
    }
    if is_optional && *place == [0; 2] {
        *place = MANGLED;
    }
    0
}

pub unsafe fn bpf_skc_lookup_tcp(
    _context: *mut c_void,
    ends: *mut bpf_sock_tuple,
    size: u32,
    netns: u64,
    _flags: u64,
) -> *mut bpf_sock {
    const TCP: u8 = 6;
    look_up(TCP, ends, size, netns)
}

pub unsafe fn bpf_sk_lookup_udp(
    _context: *mut c_void,
    ends: *mut bpf_sock_tuple,
    size: u32,
    netns: u64,
    _flags: u64,
) -> *mut bpf_sock {
    const UDP: u8 = 17;
    look_up(UDP, ends, size, netns)
}

pub unsafe fn bpf_sk_release(_socket: *mut c_void) -> i64 {
    0
}

/// Every socket is bound to 0.0.0.0; the programs read nothing else of it.
fn look_up(proto: u8, ends: *mut bpf_sock_tuple, size: u32, netns: u64) -> *mut bpf_sock {
    // SAFETY: the struct has only integers.
    static SOCKET: bpf_sock = unsafe { std::mem::zeroed() };
    // SAFETY: the caller's ends are initialised.
    let ends = unsafe { &*ends };
    let end =
        |words_be, port_be, is_v6| SocketAddr::new(address(words_be, is_v6), u16::from_be(port_be));
    // SAFETY: both members consist of integers.
    let v4 = unsafe { ends.__bindgen_anon_1.ipv4 };
    // SAFETY: as above.
    let v6 = unsafe { ends.__bindgen_anon_1.ipv6 };
    let (from, to) = if size as usize == size_of_val(&v4) {
        (
            end([v4.saddr; 4], v4.sport, false),
            end([v4.daddr; 4], v4.dport, false),
        )
    } else {
        (end(v6.saddr, v6.sport, true), end(v6.daddr, v6.dport, true))
    };
    if kernel::has_socket(proto, u32::try_from(netns).ok(), from, to) {
        (&raw const SOCKET).cast_mut()
    } else {
        ptr::null_mut()
    }
}

/// Incremental checksums as the kernel computes them (include/net/checksum.h): which of its two
/// forms zero takes depends on it.
mod sum {
    const fn add(one: u32, other: u32) -> u32 {
        let (sum, carry) = one.overflowing_add(other);
        sum + carry as u32
    }

    const fn fold(sum: u32) -> u16 {
        let sum = (sum & 0xffff) + (sum >> 16);
        !((sum & 0xffff) + (sum >> 16)) as u16
    }

    /// `csum_replace4`.
    pub(super) const fn replace4(sum: u16, from: u32, to: u32) -> u16 {
        fold(add(add(!(sum as u32), !from), to))
    }

    /// `csum_replace2`.
    pub(super) const fn replace2(sum: u16, from: u16, to: u16) -> u16 {
        const fn add16(one: u16, other: u16) -> u16 {
            let (sum, carry) = one.overflowing_add(other);
            sum + carry as u16
        }
        !add16(add16(!sum, !from), to)
    }

    /// The branch of `inet_proto_csum_replace4` for a checksum that the hardware is to finish.
    pub(super) const fn replace_partial(sum: u16, from: u32, to: u32) -> u16 {
        !fold(add(add(sum as u32, !from), to))
    }
}
