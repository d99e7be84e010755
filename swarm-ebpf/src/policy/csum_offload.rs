//! Checks where the checksum of a task's packet will be written.
//!
//! A sender may leave the checksum to the NIC, and says where the NIC writes it. A task that does
//! so with a packet socket can name any offset: the protocol, an address or a port, after the
//! programs have checked them. The programs' context lacks that offset, so it is read from
//! `struct sk_buff`.

use aya_ebpf::helpers::generated::bpf_probe_read_kernel;
use swarm_abi::config::SkbLayout;
use swarm_abi::hdr::{icmp, ipproto, tcp, udp};
use swarm_abi::verdict::DropReason;

use crate::config;
use crate::global::global;
use crate::packet::Packet;
use crate::scratch::Context;

/// The checksum is not finished (`CHECKSUM_PARTIAL`, linux/skbuff.h).
const CHECKSUM_PARTIAL: u64 = 3;

/// A `struct sk_buff`, as far as it is read.
type Words = [u64; SkbLayout::BYTES.next_power_of_two() / 8];

/// Refuses a packet whose checksum would be written into its headers, except where it belongs. In
/// the payload it does no harm: tunnels inside tasks have it there.
#[inline(always)]
pub fn check_csum_offload(cx: &mut Context, packet: Packet) -> Result<(), DropReason> {
    if is_csum_misplaced(cx, packet) {
        return Err(DropReason::Checksum);
    }
    Ok(())
}

#[global]
fn is_csum_misplaced(cx: &mut Context, packet: Packet) -> bool {
    let (layout, l4) = (config::skb(), cx.l4());
    let proto = if cx.is_later_fragment {
        0
    } else {
        cx.tuple.proto
    };
    let words: &mut Words = &mut cx.skb;
    if layout.ip_summed == 0 {
        return false;
    }
    // The kernel copies word by word, so only those with the members are read. The verifier knows
    // the configuration, and with it these bounds.
    let first = usize::from(layout.ip_summed.min(layout.csum_start) / 64);
    let length = (usize::from(layout.head.max(layout.data) / 64) + 1).saturating_sub(first) * 8;
    let (to, from) = (
        words.as_mut_ptr().wrapping_add(first),
        packet.context().cast::<u64>().wrapping_add(first),
    );
    // SAFETY: the element of this CPU contains all members. For the kernel the context is the
    // packet's description.
    let read = unsafe { bpf_probe_read_kernel(to.cast(), length as u32, from.cast()) };

    if read != 0 {
        return true;
    }
    if member(words, layout.ip_summed) & 3 != CHECKSUM_PARTIAL {
        return false;
    }
    let checksum = member(words, layout.csum_start);
    let (start, offset) = (checksum & 0xffff, checksum >> 16 & 0xffff);
    let headroom = member(words, layout.data).wrapping_sub(member(words, layout.head));
    let at = (start + offset).wrapping_sub(headroom) as i64;
    let (own, end) = match proto {
        ipproto::TCP => (l4 + tcp::CSUM_OFFSET, l4 + tcp::LEN),
        ipproto::UDP => (l4 + udp::CSUM_OFFSET, l4 + udp::LEN),
        // An error quotes the headers of another packet. Linux leaves no checksum of ICMP to the
        // NIC.
        ipproto::ICMP | ipproto::ICMPV6 => (l4 + icmp::CSUM_OFFSET, usize::MAX >> 1),
        0 => (usize::MAX, l4),
        _ => (usize::MAX, l4 + udp::LEN),
    };
    at != own as i64 && at < end as i64
}

/// What begins at this bit.
#[inline(always)]
fn member(words: &Words, bit: u16) -> u64 {
    words[usize::from(bit / 64) % words.len()] >> (bit % 64)
}
