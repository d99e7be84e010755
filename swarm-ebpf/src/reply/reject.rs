//! Answers for a service that has no backend: without them a client learns from silence, after minutes.
//!
//! TCP gets a reset, UDP "port unreachable" (RFC 1122, section 4.1.3.1), as from a host where nobody listens. The packet itself becomes
//! the answer, so there is never more to send than was received. `allowance` limits how many there are.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::csum;
use swarm_common::hdr::{EthHdr, Ipv4Hdr, TcpHdr, eth, ipv4, tcp};
use swarm_common::verdict::{DropReason, Verdict};

use crate::ip::v4::icmp_error;
use crate::packet::parsed::{L3, L4, Parsed};
use crate::packet::{CsumChange, Packet};
use crate::rate_limit::{self, Asker};

/// The whole reset.
const LEN: usize = L4 + tcp::LEN;

/// Sends the answer instead of the packet, which is as its client has sent it.
#[inline(always)]
pub fn answer(packet: Packet, parsed: &Parsed, asker: Asker) -> Result<Verdict, DropReason> {
    let is_tcp = parsed.tuple.proto == ipv4::TCP;
    // A reset is never answered, and a ping only by who is there.
    if parsed.tcp_flags & tcp::RST != 0 || !(is_tcp || parsed.tuple.proto == ipv4::UDP) {
        return Err(DropReason::NoBackend);
    }
    rate_limit::take(asker, parsed.tuple.src)?;
    let failed = if is_tcp {
        reset_client(packet.skb())
    } else {
        icmp_error::port_unreachable(packet)
    };
    if failed == 0 {
        Ok(Verdict::Refused)
    } else {
        Err(DropReason::NoBackend)
    }
}

/// Global, so that the verifier looks at it once (`flows::Kind`).
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn reset_client(skb: *mut __sk_buff) -> u32 {
    u32::from(reset(Packet::new(black_box(skb))).is_err())
}

/// Reads each header only where it is replaced: all at once they would not fit the stack.
#[inline(always)]
fn reset(packet: Packet) -> Result<(), DropReason> {
    let mut answer = {
        let ip: Ipv4Hdr = packet.load(L3)?;
        let segment: TcpHdr = packet.load(L4)?;
        let headers = (ipv4::LEN as u16) + u16::from(segment.data_offset >> 4) * 4;
        segment.reset(u16::from_be(ip.len_be).saturating_sub(headers))
    };
    packet.resize(LEN as u32)?;
    packet.make_linear(LEN);
    let ethernet: EthHdr = packet.load(0)?;
    packet.store(
        0,
        &EthHdr {
            dst: ethernet.src,
            src: ethernet.dst,
            ether_type_be: eth::IPV4_BE,
        },
    )?;
    let ip: Ipv4Hdr = packet.load(L3)?;
    let len = (LEN - L3) as u16;
    packet.store(L3, &Ipv4Hdr::new(ip.dst, ip.src, ipv4::TCP, len))?;
    let rest = answer.sum();
    answer.csum_be = csum::fold(pseudo_header(&ip));
    packet.store(L4, &answer)?;
    // A packet whose checksum the sender has left unfinished stays one: its field holds the sum of the pseudo header, and the kernel
    // ignores the change. Any other packet gets the whole checksum, because this change turns `!s` into `!(!s + 2s + rest)`.
    let change = csum::fold(u32::from(answer.csum_be) * 2 + rest);
    let kind = CsumChange::word(false);
    packet.replace_l4(L4 + tcp::CSUM_OFFSET, 0, change.into(), kind)?;
    Packet::redirect(packet.ifindex());
    Ok(())
}

/// Sum of what TCP's checksum covers besides the segment: the same in both directions.
#[inline(always)]
fn pseudo_header(ip: &Ipv4Hdr) -> u32 {
    let [s0, s1, s2, s3] = ip.src;
    let [d0, d1, d2, d3] = ip.dst;
    u32::from(u16::from_ne_bytes([s0, s1]))
        + u32::from(u16::from_ne_bytes([s2, s3]))
        + u32::from(u16::from_ne_bytes([d0, d1]))
        + u32::from(u16::from_ne_bytes([d2, d3]))
        + u32::from(u16::from_ne_bytes([0, ipv4::TCP]))
        + u32::from((tcp::LEN as u16).to_be())
}
