//! Access to packet data. Every read and write checks the bounds of the packet.
//!
//! Headers are read and written directly and as a whole, at constant offsets. The verifier can
//! always prove that such accesses are safe. Each program first makes the headers contiguous
//! ([`Packet::make_linear`]).

mod parsed;

pub use self::parsed::{Parsed, Segment};

use aya_ebpf::bindings::bpf_adj_room_mode::{BPF_ADJ_ROOM_MAC, BPF_ADJ_ROOM_NET};
use aya_ebpf::bindings::{
    __sk_buff, BPF_F_ADJ_ROOM_ENCAP_L2_ETH, BPF_F_ADJ_ROOM_ENCAP_L3_IPV4,
    BPF_F_ADJ_ROOM_ENCAP_L4_UDP, BPF_F_ADJ_ROOM_FIXED_GSO, BPF_F_DONT_FRAGMENT,
    BPF_F_MARK_MANGLED_0, BPF_F_PSEUDO_HDR, BPF_F_ZERO_CSUM_TX, bpf_redir_neigh,
    bpf_redir_neigh__bindgen_ty_1, bpf_tunnel_key as TunnelKey,
};
use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::helpers::{
    bpf_clone_redirect, bpf_l3_csum_replace, bpf_l4_csum_replace, bpf_redirect, bpf_redirect_neigh,
    bpf_redirect_peer, bpf_skb_adjust_room, bpf_skb_change_head, bpf_skb_change_tail,
    bpf_skb_change_type, bpf_skb_pull_data, bpf_skb_set_tunnel_key, bpf_skb_vlan_pop,
};
use aya_ebpf::macros::btf_map;
use core::ffi::c_void;
use core::ptr;
use swarm_common::hdr::{
    ArpHdr, ENCAP_LEN, EthHdr, IcmpHdr, Ipv4Hdr, OuterHdr, TcpHdr, UdpHdr, VxlanHdr, eth,
};
use swarm_common::verdict::DropReason;

use crate::scratch;

/// For BPF the compiler splits an access that it knows to be unaligned into bytes.
mod unaligned {
    #[cfg(not(target_arch = "bpf"))]
    pub use core::ptr::{read_unaligned as read, write_unaligned as write};
    #[cfg(target_arch = "bpf")]
    pub use core::ptr::{read_volatile as read, write_volatile as write};
}

/// Offset of the IP header.
pub const L3: usize = eth::LEN;

/// Values that may be copied out of and into a packet: no padding, every bit pattern valid.
///
/// # Safety
/// Only for `repr(C)` types of integers and byte arrays without padding, with an alignment of at
/// most 2.
pub unsafe trait Wire: Copy {}

macro_rules! wire {
    ($($name:ty),*) => {$(
        // SAFETY: repr(C), integers and byte arrays, alignment 2 and an even size: no padding.
        unsafe impl Wire for $name {}
    )*};
}
wire!(
    ArpHdr, EthHdr, IcmpHdr, Ipv4Hdr, OuterHdr, TcpHdr, UdpHdr, VxlanHdr, Head, [u8; 4], [u16; 2],
    u16, u8
);

/// The beginning of an IP packet, for putting it back ([`Packet::clear_csum_offload`]).
type Head = [u16; HEAD_LEN / 2];
/// More than an IP and a UDP header.
pub const HEAD_LEN: usize = 40;

#[btf_map(name = "saved_head")]
static SAVED_HEAD: PerCpuArray<Head, 1> = PerCpuArray::new();

/// To the interface's receiving side (`BPF_F_INGRESS`, linux/bpf.h).
const INGRESS: u64 = 1;
/// Packet for this host (`PACKET_HOST`, linux/if_packet.h).
const PACKET_HOST: u32 = 0;

/// A packet or an XDP frame. Its data starts with an Ethernet header.
pub trait Bytes: Copy {
    /// Reads a header at a constant offset.
    fn load<T: Wire>(self, offset: usize) -> Result<T, DropReason>;
}

impl Bytes for Packet {
    #[inline(always)]
    fn load<T: Wire>(self, offset: usize) -> Result<T, DropReason> {
        Self::load(self, offset)
    }
}

/// A packet at a traffic control hook, its data starting with Ethernet.
#[derive(Clone, Copy)]
pub struct Packet {
    skb: *mut __sk_buff,
}

impl Packet {
    #[inline(always)]
    pub fn new(skb: *mut __sk_buff) -> Self {
        Self { skb }
    }

    /// The kernel's pointer, for global BPF functions, which cannot take other types.
    #[inline(always)]
    pub fn skb(self) -> *mut __sk_buff {
        self.skb
    }

    /// The same pointer for helpers that accept the context of any program.
    #[inline(always)]
    pub fn context(self) -> *mut c_void {
        self.skb.cast()
    }

    /// Length with the Ethernet header, of the whole GSO packet.
    #[inline(always)]
    pub fn len(self) -> u32 {
        // SAFETY: the kernel passes a valid context.
        unsafe { (*self.skb).len }
    }

    /// Interface the program runs on.
    #[inline(always)]
    pub fn ifindex(self) -> u32 {
        // SAFETY: the kernel passes a valid context.
        unsafe { (*self.skb).ifindex }
    }

    /// Payload bytes per segment; 0 unless the packet is GSO.
    #[inline(always)]
    pub fn gso_size(self) -> u32 {
        // SAFETY: the kernel passes a valid context.
        unsafe { (*self.skb).gso_size }
    }

    /// Whether the frame has a VLAN tag, which the kernel keeps beside it.
    #[inline(always)]
    pub fn is_tagged(self) -> bool {
        // SAFETY: the kernel passes a valid context.
        (unsafe { (*self.skb).vlan_present }) != 0
    }

    /// The VLAN of a frame with a tag. 0 is none: such a tag only has a priority (IEEE 802.1Q).
    #[inline(always)]
    pub fn vlan(self) -> u32 {
        // SAFETY: the kernel passes a valid context.
        (unsafe { (*self.skb).vlan_tci }) & 0xfff
    }

    /// Removes the tag.
    #[inline(always)]
    pub fn remove_tag(self) -> Result<(), DropReason> {
        // SAFETY: valid context.
        ok(unsafe { bpf_skb_vlan_pop(self.skb) })
    }

    /// Whether the frame is addressed to this host alone.
    #[inline(always)]
    pub fn is_for_host(self) -> bool {
        // SAFETY: the kernel passes a valid context.
        (unsafe { (*self.skb).pkt_type }) == PACKET_HOST
    }

    /// The socket that has sent the packet, or null. One that a host has forwarded has none,
    /// whatever addresses it was given (`ip_forward`, net/ipv4/ip_forward.c).
    #[inline(always)]
    pub fn socket(self) -> *mut c_void {
        // SAFETY: the kernel passes a valid context.
        let saved = unsafe { &raw const (*self.skb).__bindgen_anon_2 };
        // SAFETY: as above; this pointer is all that the union has.
        unsafe { *saved.cast::<*mut c_void>() }
    }

    /// EtherType, network byte order.
    #[inline(always)]
    pub fn protocol_be(self) -> u16 {
        // SAFETY: the kernel passes a valid context.
        (unsafe { (*self.skb).protocol }) as u16
    }

    /// What firewalls and rules know the packet by.
    #[inline(always)]
    pub fn mark(self) -> u32 {
        // SAFETY: the kernel passes a valid context.
        unsafe { (*self.skb).mark }
    }

    #[inline(always)]
    pub fn set_mark(self, mark: u32) {
        // SAFETY: the kernel passes a valid context, in which programs may write this field.
        unsafe { (*self.skb).mark = mark };
    }

    /// The addresses of the first byte and of the end of the contiguous part.
    #[inline(always)]
    fn linear_bounds(self) -> (usize, usize) {
        // SAFETY: the kernel passes a valid context.
        let start = unsafe { (*self.skb).data };
        // SAFETY: as above.
        let end = unsafe { (*self.skb).data_end };
        (start as usize, end as usize)
    }

    /// Makes the first `bytes` of the packet contiguous, or the whole packet if it is shorter.
    /// [`Self::load`] and [`Self::store`] only reach the contiguous part. Drivers and the stack
    /// usually deliver contiguous headers, so this rarely copies anything.
    #[inline(always)]
    pub fn make_linear(self, bytes: usize) {
        let (start, end) = self.linear_bounds();
        if start + bytes <= end {
            return;
        }
        let wanted = self.len().min(bytes as u32);
        // If the kernel has no memory for this, reading the remaining bytes fails with `Truncated`.
        // SAFETY: valid context.
        let _no_memory = unsafe { bpf_skb_pull_data(self.skb, wanted) };
    }

    /// Reads from the contiguous part of the packet, which takes a tenth of the time of a helper
    /// call.
    #[inline(always)]
    pub fn load<T: Wire>(self, offset: usize) -> Result<T, DropReason> {
        const { assert!(align_of::<T>() <= 2) }
        let (start, end) = self.linear_bounds();
        let at = start + offset;
        if at + size_of::<T>() > end {
            return Err(DropReason::Truncated);
        }
        // SAFETY: inside the packet, as the verifier proves again; headers start at even addresses,
        // and `Wire` accepts any content.
        Ok(unsafe { ptr::read(at as *const T) })
    }

    /// Writes into the contiguous part of the packet. For programs that do so, the kernel makes the
    /// headers of shared packets writable first. Some drivers provide a checksum over the whole
    /// frame, which this does not update: each change here replaces a whole header, or is
    /// compensated by the header's own checksum.
    #[inline(always)]
    pub fn store<T: Wire>(self, offset: usize, value: &T) -> Result<(), DropReason> {
        const { assert!(align_of::<T>() <= 2) }
        let (start, end) = self.linear_bounds();
        let at = start + offset;
        if at + size_of::<T>() > end {
            return Err(DropReason::Rewrite);
        }
        // SAFETY: inside the packet, as the verifier proves again; headers start at even addresses,
        // and `Wire` has no padding.
        unsafe { ptr::copy_nonoverlapping(value, at as *mut T, 1) };
        Ok(())
    }

    /// Reads words. Unlike [`Self::load`], it takes one instruction for each, although they are
    /// aligned to two bytes only. The verifier allows that on x86-64 and arm64.
    #[inline(always)]
    pub fn load_words<const N: usize>(self, offset: usize) -> Option<[u32; N]> {
        let (start, end) = self.linear_bounds();
        let at = start + offset;
        if at + 4 * N > end {
            return None;
        }
        // SAFETY: inside the packet, as the verifier proves again.
        Some(core::array::from_fn(|word| unsafe {
            unaligned::read((at + 4 * word) as *const u32)
        }))
    }

    /// Writes words of 32 or 64 bits in the same way. See [`Self::store`] for checksums.
    #[inline(always)]
    pub fn store_words<W: Copy + Into<u64>, const N: usize>(
        self,
        offset: usize,
        words: &[W; N],
    ) -> Result<(), DropReason> {
        let (start, end) = self.linear_bounds();
        let at = start + offset;
        if at + size_of::<[W; N]>() > end {
            return Err(DropReason::Rewrite);
        }
        for (index, word) in words.iter().enumerate() {
            // SAFETY: inside the packet, as the verifier proves again.
            unsafe { unaligned::write((at + index * size_of::<W>()) as *mut W, *word) };
        }
        Ok(())
    }

    /// Updates the IPv4 header checksum at `offset` for a change of `size` bytes.
    #[inline(always)]
    pub fn replace_l3(
        self,
        offset: usize,
        from: u32,
        to: u32,
        size: u64,
    ) -> Result<(), DropReason> {
        // SAFETY: valid context; the helper checks the offset.
        ok(unsafe {
            bpf_l3_csum_replace(self.skb.cast(), offset as u32, from.into(), to.into(), size)
        })
    }

    /// Updates a transport checksum at `offset` for a change of `size` bytes; `pseudo` when what
    /// changes is part of the pseudo header, `optional` when 0 means "no checksum" (UDP).
    #[inline(always)]
    pub fn replace_l4(
        self,
        offset: usize,
        from: u32,
        to: u32,
        flags: CsumChange,
    ) -> Result<(), DropReason> {
        // SAFETY: valid context; the helper checks the offset.
        ok(unsafe {
            bpf_l4_csum_replace(
                self.skb.cast(),
                offset as u32,
                from.into(),
                to.into(),
                flags.0,
            )
        })
    }

    /// Makes room for the headers between the outer Ethernet header and the inner IP header.
    /// `is_ethernet`: the kernel finds the protocol in the inner Ethernet header when it segments
    /// the packet (GSO). Otherwise it takes the present one, because it does not know the other.
    #[inline(always)]
    pub fn grow_for_encapsulation(self, is_ethernet: bool) -> Result<(), DropReason> {
        // The inner Ethernet header alone counts as ENCAP_L2: with the VXLAN header in it the
        // kernel mis-places the inner headers and drops every large packet in validate_xmit_skb.
        const FLAGS: u64 = BPF_F_ADJ_ROOM_FIXED_GSO as u64
            | BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 as u64
            | BPF_F_ADJ_ROOM_ENCAP_L4_UDP as u64
            | ((eth::LEN as u64) << 56);
        let ethernet = if is_ethernet {
            BPF_F_ADJ_ROOM_ENCAP_L2_ETH
        } else {
            0
        };
        let flags = FLAGS | u64::from(ethernet);
        // SAFETY: valid context.
        ok(unsafe { bpf_skb_adjust_room(self.skb, ENCAP_LEN as i32, BPF_ADJ_ROOM_MAC, flags) })
    }

    /// Sends the packet, which begins with the inner Ethernet header, through a VXLAN interface of
    /// the node.
    #[inline(always)]
    pub fn send_through_tunnel(self, ifindex: u32, key: &mut TunnelKey) -> Result<(), DropReason> {
        const FLAGS: u64 = BPF_F_ZERO_CSUM_TX as u64 | BPF_F_DONT_FRAGMENT as u64;
        let size = size_of::<TunnelKey>() as u32;
        // SAFETY: valid context; the key is initialised and as long as said.
        ok(unsafe { bpf_skb_set_tunnel_key(self.skb, key, size, FLAGS) })?;
        Self::redirect(ifindex);
        Ok(())
    }

    /// Removes the headers between the outer Ethernet header and the inner IP header.
    #[inline(always)]
    pub fn shrink_after_decapsulation(self) -> Result<(), DropReason> {
        // Without FIXED_GSO the kernel would raise the segment size by what is taken away.
        const FLAGS: u64 = BPF_F_ADJ_ROOM_FIXED_GSO as u64;
        // SAFETY: valid context.
        ok(unsafe { bpf_skb_adjust_room(self.skb, -(ENCAP_LEN as i32), BPF_ADJ_ROOM_MAC, FLAGS) })
    }

    /// Puts an empty Ethernet header before the IP packet, which came through an interface without
    /// one.
    #[inline(always)]
    pub fn add_ethernet(self) -> Result<(), DropReason> {
        // SAFETY: valid context.
        ok(unsafe { bpf_skb_change_head(self.skb, eth::LEN as u32, 0) })
    }

    /// Takes away the first bytes after the IP header, at most 4,095.
    #[inline(always)]
    pub fn remove_payload(self, bytes: u32) -> Result<(), DropReason> {
        let flags = u64::from(BPF_F_ADJ_ROOM_FIXED_GSO);
        // SAFETY: valid context.
        ok(unsafe { bpf_skb_adjust_room(self.skb, -(bytes as i32), BPF_ADJ_ROOM_NET, flags) })
    }

    /// Takes away the first [`HEAD_LEN`] bytes after the Ethernet header. With the transport header
    /// the kernel forgets that a checksum is unfinished (`CHECKSUM_PARTIAL`, `skb_postpull_rcsum`),
    /// as it is in packets from another machine on this host. It would finish the sum over whatever
    /// the packet has become, and write it where it was.
    #[inline(always)]
    pub fn remove_head(self) -> Result<(), DropReason> {
        const FLAGS: u64 = BPF_F_ADJ_ROOM_FIXED_GSO as u64;
        // SAFETY: valid context.
        ok(unsafe { bpf_skb_adjust_room(self.skb, -(HEAD_LEN as i32), BPF_ADJ_ROOM_MAC, FLAGS) })
    }

    /// Makes the kernel forget an unfinished checksum, and leaves the packet as it is.
    #[inline(always)]
    pub fn clear_csum_offload(self) -> Result<(), DropReason> {
        const FLAGS: u64 = BPF_F_ADJ_ROOM_FIXED_GSO as u64;
        let saved = scratch::get(&SAVED_HEAD).ok_or(DropReason::Rewrite)?;
        self.make_linear(eth::LEN + HEAD_LEN);
        for (word, kept) in saved.iter_mut().enumerate() {
            *kept = self.load(eth::LEN + 2 * word)?;
        }
        self.remove_head()?;
        // SAFETY: valid context.
        ok(unsafe { bpf_skb_adjust_room(self.skb, HEAD_LEN as i32, BPF_ADJ_ROOM_MAC, FLAGS) })?;
        self.store(eth::LEN, saved)
    }

    /// Sends a copy through the programs of the interface that it came from once more.
    #[inline(always)]
    pub fn repeat(self) -> Result<(), DropReason> {
        // SAFETY: valid context.
        ok(unsafe { bpf_clone_redirect(self.skb, self.ifindex(), INGRESS) })
    }

    /// Sets the length.
    #[inline(always)]
    pub fn resize(self, len: u32) -> Result<(), DropReason> {
        // SAFETY: valid context.
        ok(unsafe { bpf_skb_change_tail(self.skb, len, 0) })
    }

    /// Marks the packet as meant for the receiving host: the receiver of a redirected packet would
    /// otherwise drop what was addressed to another MAC address.
    #[inline(always)]
    pub fn mark_for_host(self) -> Result<(), DropReason> {
        // SAFETY: valid context.
        if unsafe { (*self.skb).pkt_type } == PACKET_HOST {
            return Ok(());
        }
        // SAFETY: valid context.
        ok(unsafe { bpf_skb_change_type(self.skb, PACKET_HOST) })
    }

    /// Redirects the packet to an interface of this namespace without changing it.
    #[inline(always)]
    pub fn redirect(ifindex: u32) {
        // SAFETY: no pointers involved. The result is the action, a constant for valid flags.
        unsafe { bpf_redirect(ifindex, 0) };
    }

    /// Has the packet arrive through an interface of this namespace.
    #[inline(always)]
    pub fn enter(ifindex: u32) {
        // SAFETY: as above.
        unsafe { bpf_redirect(ifindex, INGRESS) };
    }

    /// Redirects the packet to the other end of a veth pair, in that end's namespace.
    #[inline(always)]
    pub fn redirect_peer(ifindex: u32) {
        // SAFETY: no pointers involved.
        unsafe { bpf_redirect_peer(ifindex, 0) };
    }

    /// Sends out of an interface to a neighbour there: only its MAC address is looked up, no route.
    /// An address of a family other than IPv4 has four words.
    #[inline(always)]
    pub fn redirect_to_neighbour(ifindex: u32, family: u32, neighbour_be: [u32; 4]) {
        let mut next_hop = bpf_redir_neigh {
            nh_family: family,
            __bindgen_anon_1: bpf_redir_neigh__bindgen_ty_1 {
                ipv6_nh: neighbour_be,
            },
        };
        let size = size_of::<bpf_redir_neigh>() as i32;
        // SAFETY: `next_hop` is initialised and as long as said.
        unsafe { bpf_redirect_neigh(ifindex, &raw mut next_hop, size, 0) };
    }

    /// Sends out of an interface, next hop by those routes that lead through it.
    #[inline(always)]
    pub fn redirect_neigh(ifindex: u32) {
        // SAFETY: no parameters: the kernel looks up the next hop of the packet's destination.
        unsafe { bpf_redirect_neigh(ifindex, ptr::null_mut(), 0, 0) };
    }
}

/// How a change of packet content affects a transport checksum.
#[derive(Clone, Copy)]
pub struct CsumChange(u64);

impl CsumChange {
    /// An address in a protocol with a pseudo header.
    #[inline(always)]
    pub fn address(optional: bool) -> Self {
        Self(4 | u64::from(BPF_F_PSEUDO_HDR) | Self::optional(optional))
    }

    /// Two bytes of the transport header itself.
    #[inline(always)]
    pub fn word(optional: bool) -> Self {
        Self(2 | Self::optional(optional))
    }

    #[inline(always)]
    fn optional(optional: bool) -> u64 {
        if optional {
            u64::from(BPF_F_MARK_MANGLED_0)
        } else {
            0
        }
    }
}

#[inline(always)]
fn ok(code: i64) -> Result<(), DropReason> {
    if code == 0 {
        Ok(())
    } else {
        Err(DropReason::Rewrite)
    }
}
