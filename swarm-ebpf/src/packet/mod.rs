//! Access to packet data. Every read and write checks the bounds of the packet.
//!
//! Headers are read and written directly and as a whole, at constant offsets. The verifier can
//! always prove that such accesses are safe. Each program first makes the headers contiguous
//! ([`Packet::make_linear`]).

mod bytes;
mod parsed;

pub use self::bytes::{Bare, Bytes, Inner};
pub use crate::scratch::Parsed;

use aya_ebpf::bindings::bpf_adj_room_mode::{BPF_ADJ_ROOM_MAC, BPF_ADJ_ROOM_NET};
use aya_ebpf::bindings::{
    __sk_buff, BPF_F_ADJ_ROOM_ENCAP_L2_ETH, BPF_F_ADJ_ROOM_ENCAP_L3_IPV4,
    BPF_F_ADJ_ROOM_ENCAP_L3_IPV6, BPF_F_ADJ_ROOM_ENCAP_L4_UDP, BPF_F_ADJ_ROOM_FIXED_GSO,
    BPF_F_DONT_FRAGMENT, BPF_F_MARK_MANGLED_0, BPF_F_PSEUDO_HDR, BPF_F_RECOMPUTE_CSUM,
    BPF_F_TUNINFO_IPV6, BPF_F_ZERO_CSUM_TX, bpf_redir_neigh, bpf_redir_neigh__bindgen_ty_1,
    bpf_tunnel_key as TunnelKey, bpf_xfrm_state,
};
use aya_ebpf::helpers::{
    bpf_clone_redirect, bpf_csum_update, bpf_l3_csum_replace, bpf_l4_csum_replace, bpf_redirect,
    bpf_redirect_neigh, bpf_redirect_peer, bpf_skb_adjust_room, bpf_skb_change_head,
    bpf_skb_change_proto, bpf_skb_change_tail, bpf_skb_change_type, bpf_skb_get_tunnel_key,
    bpf_skb_get_xfrm_state, bpf_skb_pull_data, bpf_skb_set_tunnel_key, bpf_skb_store_bytes,
    bpf_skb_vlan_pop,
};
use core::ffi::c_void;
use core::mem::MaybeUninit;
use core::ptr;
use swarm_abi::hdr::{ENCAP_LEN, ENCAP_LEN_V6, eth};
use swarm_abi::verdict::DropReason;

use crate::config;
use crate::global::{Argument, global};

/// Offset of the IP header.
pub const L3: usize = eth::LEN;

/// Index of the loopback interface in every network namespace (`LOOPBACK_IFINDEX`, net/flow.h).
pub const LOOPBACK: u32 = 1;

/// To the interface's receiving side (`BPF_F_INGRESS`, linux/bpf.h).
const INGRESS: u64 = 1;
/// Packet for this host (`PACKET_HOST`, linux/if_packet.h).
const PACKET_HOST: u32 = 0;

impl Bytes for Packet {
    #[inline(always)]
    fn bounds(self) -> (usize, usize) {
        // SAFETY: the kernel passes a valid context.
        let start = unsafe { (*self.skb).data };
        // SAFETY: as above.
        let end = unsafe { (*self.skb).data_end };
        (start as usize, end as usize)
    }
}

impl Argument for Packet {
    type Raw = *mut __sk_buff;

    #[inline(always)]
    fn into_raw(self) -> Self::Raw {
        self.skb
    }

    #[inline(always)]
    unsafe fn from_raw(skb: Self::Raw) -> Option<Self> {
        Some(Self { skb })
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

    /// The kernel's pointer, for helpers that accept the context of any program.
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

    /// The `reqid` of the security association with which the kernel has decrypted the packet.
    #[inline(always)]
    pub fn ipsec_reqid(self) -> Option<u32> {
        if !config::has_xfrm() {
            return None;
        }
        let mut state = MaybeUninit::<bpf_xfrm_state>::uninit();
        let size = size_of::<bpf_xfrm_state>() as u32;
        // SAFETY: valid context; the place is as long as said.
        ok(unsafe { bpf_skb_get_xfrm_state(self.skb, 0, state.as_mut_ptr(), size, 0) }).ok()?;
        // SAFETY: the helper has filled it.
        Some(unsafe { state.assume_init_ref() }.reqid)
    }

    /// Whether the kernel has decrypted the packet.
    #[inline(always)]
    pub fn is_decrypted(self) -> bool {
        is_decrypted(self)
    }

    /// Whether one of the node's VXLAN devices has decapsulated the packet.
    #[inline(always)]
    pub fn is_from_vxlan_device(self) -> bool {
        self.ifindex() == config::tunnel_ifindex()
            || self.ifindex() == config::decap_device_ifindex()
    }

    /// Reads the outer headers of such a packet.
    #[inline(always)]
    pub fn read_tunnel_key(self, key: &mut TunnelKey, is_v6: bool) -> Result<(), DropReason> {
        let flags = if is_v6 { BPF_F_TUNINFO_IPV6.into() } else { 0 };
        let size = size_of::<TunnelKey>() as u32;
        // SAFETY: valid context; the key is as long as said.
        ok(unsafe { bpf_skb_get_tunnel_key(self.skb, key, size, flags) })
    }

    /// Makes the first `bytes` of the packet contiguous, or the whole packet if it is shorter.
    /// [`Bytes::load`] and [`Bytes::store`] only reach the contiguous part. Drivers and the stack
    /// usually deliver contiguous headers, so this rarely copies anything.
    #[inline(always)]
    pub fn make_linear(self, bytes: usize) {
        let (start, end) = self.bounds();
        if start + bytes <= end {
            return;
        }
        let wanted = self.len().min(bytes as u32);
        // If the kernel has no memory for this, reading the remaining bytes fails with `Truncated`.
        // SAFETY: valid context.
        let _no_memory = unsafe { bpf_skb_pull_data(self.skb, wanted) };
    }

    /// Adds to the sum of the IPv4 header whose checksum is at `offset`.
    #[inline(always)]
    pub fn add_to_l3(self, offset: usize, gain: u16) -> Result<(), DropReason> {
        // SAFETY: valid context; the helper checks the offset.
        ok(unsafe { bpf_l3_csum_replace(self.skb.cast(), offset as u32, 0, gain.into(), 4) })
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
    #[inline(always)]
    pub fn grow_for_encapsulation(self, is_outer_v6: bool) -> Result<(), DropReason> {
        // The inner Ethernet header alone counts as ENCAP_L2: with the VXLAN header in it the
        // kernel mis-places the inner headers and drops every large packet in validate_xmit_skb.
        const FLAGS: u64 = BPF_F_ADJ_ROOM_FIXED_GSO as u64
            | BPF_F_ADJ_ROOM_ENCAP_L4_UDP as u64
            | BPF_F_ADJ_ROOM_ENCAP_L2_ETH as u64
            | ((eth::LEN as u64) << 56);
        let (len, outer) = if is_outer_v6 {
            (ENCAP_LEN_V6, BPF_F_ADJ_ROOM_ENCAP_L3_IPV6)
        } else {
            (ENCAP_LEN, BPF_F_ADJ_ROOM_ENCAP_L3_IPV4)
        };
        let flags = FLAGS | u64::from(outer);
        // SAFETY: valid context.
        ok(unsafe { bpf_skb_adjust_room(self.skb, len as i32, BPF_ADJ_ROOM_MAC, flags) })
    }

    /// Sends the packet, which begins with the inner Ethernet header, through a VXLAN interface of
    /// the node.
    #[inline(always)]
    pub fn send_through_tunnel(
        self,
        ifindex: u32,
        key: &mut TunnelKey,
        is_v6: bool,
    ) -> Result<(), DropReason> {
        const FLAGS: u64 = BPF_F_ZERO_CSUM_TX as u64 | BPF_F_DONT_FRAGMENT as u64;
        let flags = FLAGS | if is_v6 { BPF_F_TUNINFO_IPV6.into() } else { 0 };
        let size = size_of::<TunnelKey>() as u32;
        // SAFETY: valid context; the key is initialised and as long as said.
        ok(unsafe { bpf_skb_set_tunnel_key(self.skb, key, size, flags) })?;
        Self::redirect(ifindex);
        Ok(())
    }

    /// Removes the headers between the outer Ethernet header and the inner IP header.
    #[inline(always)]
    pub fn shrink_after_decapsulation(
        self,
        is_outer_v6: bool,
        is_inner_v6: bool,
    ) -> Result<(), DropReason> {
        // The kernel has to learn the inner protocol, and has no flag for that before Linux 6.3.
        // Afterwards the outer header is as long as one of the inner family.
        if is_outer_v6 != is_inner_v6 {
            self.change_family(is_inner_v6)?;
        }
        self.remove_head(if is_inner_v6 { ENCAP_LEN_V6 } else { ENCAP_LEN })
    }

    /// Replaces the IP header by as many bytes as one of the other family has, and sets the
    /// EtherType.
    #[inline(always)]
    pub fn change_family(self, to_v6: bool) -> Result<(), DropReason> {
        let ether_type_be = if to_v6 { eth::IPV6_BE } else { eth::IPV4_BE };
        // SAFETY: valid context.
        ok(unsafe { bpf_skb_change_proto(self.skb, ether_type_be, 0) })?;
        self.store(L3 - 2, &ether_type_be)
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

    /// Takes away the first bytes after the Ethernet header. With the transport header the kernel
    /// forgets that a checksum is unfinished (`CHECKSUM_PARTIAL`, `skb_postpull_rcsum`), as it is
    /// in packets from another machine on this host. It would finish the sum over whatever the
    /// packet has become, and write it where it was.
    #[inline(always)]
    pub fn remove_head(self, bytes: usize) -> Result<(), DropReason> {
        self.adjust_head(-(bytes as i32))
    }

    /// Inserts zeros there.
    #[inline(always)]
    pub fn insert_head(self, bytes: usize) -> Result<(), DropReason> {
        self.adjust_head(bytes as i32)
    }

    #[inline(always)]
    fn adjust_head(self, bytes: i32) -> Result<(), DropReason> {
        // Without it the kernel would change the segment size by as much.
        const FLAGS: u64 = BPF_F_ADJ_ROOM_FIXED_GSO as u64;
        // SAFETY: valid context.
        ok(unsafe { bpf_skb_adjust_room(self.skb, bytes, BPF_ADJ_ROOM_MAC, FLAGS) })
    }

    /// Updates the checksum over the whole frame that some drivers provide (`CHECKSUM_COMPLETE`).
    /// IPv4 needs none of this: its header's own checksum makes up for each change, and
    /// [`Self::replace_l4`] does the rest.
    #[inline(always)]
    pub fn add_to_csum(self, gain: u16) {
        // SAFETY: valid context. It fails for packets without such a checksum.
        let _none = unsafe { bpf_csum_update(self.skb, gain.into()) };
    }

    /// Writes a whole header, and updates that checksum.
    #[inline(always)]
    pub fn replace_header<T: Copy>(self, offset: usize, header: &T) -> Result<(), DropReason> {
        let (from, len) = (ptr::from_ref(header).cast(), size_of::<T>() as u32);
        // SAFETY: valid context; the header is as long as said.
        ok(unsafe {
            bpf_skb_store_bytes(
                self.skb,
                offset as u32,
                from,
                len,
                BPF_F_RECOMPUTE_CSUM.into(),
            )
        })
    }

    /// Sends a copy out of an interface.
    #[inline(always)]
    pub fn copy_to(self, ifindex: u32) -> Result<(), DropReason> {
        // SAFETY: valid context.
        ok(unsafe { bpf_clone_redirect(self.skb, ifindex, 0) })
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

    /// Has the kernel forward the packet, which applies the host's IPsec policies. The MAC address
    /// of the loopback interface is zero.
    #[inline(always)]
    pub fn enter_stack(self) -> Result<(), DropReason> {
        self.store(0, &[0_u8; 6])?;
        Self::enter(LOOPBACK);
        Ok(())
    }

    /// Sends a reply that the packet has become the way it came: encrypted, if it was.
    #[inline(always)]
    pub fn send_back(self) -> Result<(), DropReason> {
        if self.is_decrypted() {
            return self.enter_stack();
        }
        Self::redirect(self.ifindex());
        Ok(())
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

/// With a frame of its own, because the callers have no stack left.
#[global]
fn is_decrypted(packet: Packet) -> bool {
    packet.ipsec_reqid().is_some()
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
