//! Changes the addresses and ports of a packet and updates its checksums.
//!
//! Checksums are updated only by the kernel's helpers. Packets from tasks usually have a partial
//! checksum, which the NIC is to complete (`CHECKSUM_PARTIAL`). The helpers handle both forms.

use aya_ebpf::bindings::__sk_buff;
use swarm_common::Addr;
use swarm_common::flow::FlowEntry;
use swarm_common::hdr::{icmp, ipproto, tcp, udp};
use swarm_common::maps::{FlowValue, is_outside};
use swarm_common::verdict::DropReason;

use super::ct_scratch::scratch;
use crate::ip::{Family, Ip};
use crate::packet::{CsumChange, L3, Packet, Parsed};

/// Translates a packet as its flow says. The scratch memory must contain the flow's entry, with the
/// packet's present addresses and ports as the key.
#[inline(always)]
pub fn translate(packet: Packet, parsed: &mut Parsed, to: &FlowValue) -> Result<(), DropReason> {
    match translate_packet(packet.skb()) {
        0 => {}
        EXPIRED => return Err(DropReason::TtlExpired),
        _ => return Err(DropReason::Rewrite),
    }
    parsed.tuple.src = to.src;
    parsed.tuple.dst = to.dst;
    parsed.tuple.sport_be = to.sport_be;
    parsed.tuple.dport_be = to.dport_be;
    Ok(())
}

/// What [`translate_packet`] returns for a packet whose TTL has run out.
const EXPIRED: u32 = 2;

/// A global BPF function for the reason given at `conntrack::Kind`.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn translate_packet(skb: *mut __sk_buff) -> u32 {
    let Ok(scratch) = scratch() else {
        return 1;
    };
    let packet = Packet::new(skb);
    if !count_hop(packet, &scratch.this) {
        return EXPIRED;
    }
    u32::from(write(packet, &scratch.this).is_err())
}

#[inline(always)]
fn write(packet: Packet, FlowEntry { key, value }: &FlowEntry) -> Result<(), DropReason> {
    let proto = key.proto;
    Ip::rewrite_addr(packet, proto, L3 + Ip::SRC_OFFSET, key.src, value.src)?;
    Ip::rewrite_addr(packet, proto, L3 + Ip::DST_OFFSET, key.dst, value.dst)?;
    change_port(packet, proto, Ip::L4, key.sport_be, value.sport_be)?;
    if proto == Ip::ICMP {
        return Ok(()); // one identifier stands for both ports
    }
    change_port(packet, proto, Ip::L4 + 2, key.dport_be, value.dport_be)
}

/// Changes the addresses of a packet whose transport checksum does not cover them, or which has no
/// transport header.
#[inline(always)]
pub fn addresses(
    packet: Packet,
    parsed: &mut Parsed,
    src: Addr,
    dst: Addr,
) -> Result<(), DropReason> {
    let (from_src, from_dst) = (parsed.tuple.src, parsed.tuple.dst);
    Ip::rewrite_addr(packet, Ip::ICMP, L3 + Ip::SRC_OFFSET, from_src, src)?;
    Ip::rewrite_addr(packet, Ip::ICMP, L3 + Ip::DST_OFFSET, from_dst, dst)?;
    parsed.tuple.src = src;
    parsed.tuple.dst = dst;
    Ok(())
}

/// Decrements the TTL of a packet that its flow leads from a task to the outside or back: the node
/// is a router between them, as with Docker's bridge. Returns `false` if the TTL has run out.
/// Clouds rely on that to keep their instance credentials from containers.
#[inline(always)]
pub fn count_hop(packet: Packet, flow: &FlowEntry) -> bool {
    is_outside(flow.key.vni) == is_outside(flow.value.vni) || Ip::decrement_ttl(packet).is_ok()
}

#[inline(always)]
fn change_port(
    packet: Packet,
    proto: u8,
    offset: usize,
    from: u16,
    to: u16,
) -> Result<(), DropReason> {
    if from == to {
        return Ok(());
    }
    let (from32, to32) = (u32::from(from), u32::from(to));
    if proto == ipproto::TCP {
        packet.replace_l4(
            Ip::L4 + tcp::CSUM_OFFSET,
            from32,
            to32,
            CsumChange::word(false),
        )?;
        packet.store(offset, &to)
    } else if proto == ipproto::UDP {
        packet.replace_l4(
            Ip::L4 + udp::CSUM_OFFSET,
            from32,
            to32,
            CsumChange::word(true),
        )?;
        packet.store(offset, &to)
    } else if proto == Ip::ICMP {
        packet.replace_l4(
            Ip::L4 + icmp::CSUM_OFFSET,
            from32,
            to32,
            CsumChange::word(false),
        )?;
        packet.store(Ip::L4 + icmp::ID_OFFSET, &to)
    } else {
        Ok(())
    }
}
