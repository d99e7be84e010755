//! ICMP messages to the sender of a packet that cannot be delivered: it does not fit the tunnel
//! (RFC 1191, RFC 8201), its port is closed, or there is no route.
//!
//! The packet itself becomes the message: truncated after the first eight bytes of its transport
//! header and sent back where it came from. Without it a datagram would vanish.

use swarm_abi::csum;
use swarm_abi::hdr::{EthHdr, IcmpHdr, icmp, icmpv6, ipv4, ipv6, udp};
use swarm_abi::verdict::DropReason;

use super::Family;
use crate::global::global;
use crate::packet::{Bytes, L3, Packet};
use crate::scratch::Context;
use crate::scratch::Quote;

/// More than is quoted, see [`Packet::remove_head`].
const HEAD_LEN: usize = size_of::<Quote>() + 8;

/// Code of [`icmpv6::UNREACHABLE`], which Linux reports as `EHOSTUNREACH` (RFC 4443, section 3.1).
const ADDRESS_UNREACHABLE: u8 = 3;

/// Sends the error with this code of [`icmp::UNREACHABLE`], or its counterpart for IPv6. `mtu`: for
/// [`icmp::FRAG_NEEDED`].
#[global(send_icmp_error)]
pub fn send(cx: &Context, packet: Packet, code: u8, mtu: u16) -> Result<(), DropReason> {
    let (kind, code) = match (cx.is_v6, code) {
        (false, _) => (icmp::UNREACHABLE, code),
        (true, icmp::FRAG_NEEDED) => (icmpv6::TOO_BIG, 0),
        (true, icmp::PORT_UNREACHABLE) => (icmpv6::UNREACHABLE, icmpv6::PORT_UNREACHABLE),
        (true, icmp::HOST_UNREACHABLE) => (icmpv6::UNREACHABLE, ADDRESS_UNREACHABLE),
        (true, _) => (icmpv6::UNREACHABLE, icmpv6::NO_ROUTE),
    };
    let message = IcmpHdr {
        kind,
        code,
        csum_be: 0,
        id_be: 0,
        seq_be: mtu.to_be(),
    };
    match (cx.is_v6, cx.fragment) {
        (false, _) => build::<super::V4, 0>(cx, packet, message),
        (true, false) => build::<super::V6, 0>(cx, packet, message),
        (true, true) => build::<super::V6, { ipv6::FRAGMENT_LEN }>(cx, packet, message),
    }
}

/// `EXTENSION`: the length of the packet's extension header.
#[inline(always)]
fn build<F: Family, const EXTENSION: usize>(
    cx: &Context,
    packet: Packet,
    mut message: IcmpHdr,
) -> Result<(), DropReason> {
    let quote_len = F::HEADER_LEN + EXTENSION + udp::LEN;
    let (payload_len, len) = (
        (icmp::LEN + quote_len) as u16,
        F::L4 + icmp::LEN + quote_len,
    );
    let whole: &mut Quote = &mut *cx.quote.borrow().ok_or(DropReason::Rewrite)?;
    *whole = Quote::default();
    packet.read_words(L3, &mut whole[..quote_len / 4])?;
    let mut sum =
        u32::from(u16::from_ne_bytes([message.kind, message.code])) + u32::from(message.seq_be);
    sum += sum_of(whole);
    let ends = [&cx.tuple.dst, &cx.tuple.src];
    if F::IS_V6 {
        sum += super::pseudo_header(ends[0], ends[1], F::ICMP, payload_len);
    }
    message.csum_be = !csum::fold(sum);
    // The kernel does not truncate a packet that has come out of a tunnel. Its payload is not
    // needed, so bytes at the beginning may be removed instead.
    let rest = packet.len().wrapping_sub((len + HEAD_LEN) as u32);
    packet
        .resize((len + HEAD_LEN) as u32)
        .or_else(|_| packet.remove_payload(rest))?;
    packet.remove_head(HEAD_LEN)?;
    packet.make_linear(len);
    let ethernet: EthHdr = packet.load(0)?;
    packet.store(0, &ethernet.reply())?;
    super::write_header(packet, ends, F::ICMP, payload_len, ipv4::TTL)?;
    packet.store(F::L4, &message)?;
    packet.store_words(F::L4 + icmp::LEN, &whole[..quote_len / 4])?;
    packet.send_back()
}

#[global(sum_of_quote)]
fn sum_of(quote: &Quote) -> u32 {
    quote
        .iter()
        .map(|word| (word & 0xffff) + (word >> 16))
        .sum()
}

/// The MTU that an error reports; `None` for other errors.
#[inline(always)]
pub fn reported_mtu(cx: &Context, packet: Packet) -> Option<u16> {
    let message: IcmpHdr = packet.load(cx.l4()).ok()?;
    let is_too_big = if cx.is_v6 {
        message.kind == icmpv6::TOO_BIG && message.id_be == 0
    } else {
        message.kind == icmp::UNREACHABLE && message.code == icmp::FRAG_NEEDED
    };
    is_too_big.then_some(u16::from_be(message.seq_be))
}
