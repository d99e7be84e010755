//! Converts packets between the families (RFC 7915), so that one set of rules checks both.
//!
//! The IPv6 address for `a.b.c.d` is `64:ff9b::a.b.c.d`. The words of that prefix add up to zero,
//! so checksums of TCP and UDP are the same in both families, and a wrong one stays wrong.

use swarm_abi::Addr;
use swarm_abi::csum::checksum;

const PREFIX: [u8; 12] = [0, 0x64, 0xff, 0x9b, 0, 0, 0, 0, 0, 0, 0, 0];
const ICMP: u8 = 1;
const ICMPV6: u8 = 58;
const FRAGMENT_HEADER: u8 = 44;
/// The kinds of ICMP, each with that of ICMPv6: echo, its reply, unreachable and time exceeded.
const KINDS: [(u8, u8); 4] = [(8, 128), (0, 129), (3, 1), (11, 3)];

/// The IPv6 address that stands for an IPv4 address.
pub fn addr(ipv4: [u8; 4]) -> Addr {
    let mut octets = [0; 16];
    octets.copy_from_slice(&[&PREFIX[..], &ipv4].concat());
    Addr::from_octets(octets)
}

fn length(bytes: usize) -> [u8; 2] {
    u16::try_from(bytes)
        .expect("test packets are small")
        .to_be_bytes()
}

fn word(packet: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*packet.get(at..)?.first_chunk()?))
}

/// The checksum of an ICMPv6 message between these addresses; 0 if it has the right one.
fn icmp_checksum(ends: &[u8], message: &[u8]) -> u16 {
    checksum(&[ends, &length(message.len()), &[0, ICMPV6], message].concat())
}

/// An IPv4 packet without options as an IPv6 packet. An error's quote may be truncated.
pub fn from_ipv4(packet: &[u8]) -> Vec<u8> {
    let ends = [&PREFIX[..], &packet[12..16], &PREFIX, &packet[16..20]].concat();
    let [total, fragment] = [2, 6].map(|at| word(packet, at).expect("an IPv4 header"));
    let (mut next, mut payload) = (packet[9], packet[20..].to_vec());
    let missing = usize::from(total) - packet.len();
    if next == ICMP && payload.len() >= 8 {
        let kind = KINDS.iter().find(|(own, _)| *own == payload[0]);
        (next, payload[0]) = (ICMPV6, kind.map_or(payload[0], |(_, ipv6)| *ipv6));
        if payload[0] < 128 && payload.get(8) == Some(&0x45) && payload.len() >= 28 {
            payload = [&payload[..8], &from_ipv4(&payload[8..])].concat();
        }
        payload[2..4].fill(0);
        let sum = icmp_checksum(&ends, &payload);
        payload[2..4].copy_from_slice(&sum.to_ne_bytes());
    }
    if fragment & 0x3fff != 0 {
        let [high, low] = (fragment << 3 | fragment >> 13 & 1).to_be_bytes();
        payload = [&[next, 0, high, low, 0, 0, 0, 0], &payload[..]].concat();
        next = FRAGMENT_HEADER;
    }
    let size = length(payload.len() + missing);
    [
        &[0x60, 0, 0, 0],
        &size[..],
        &[next, packet[8]],
        &ends,
        &payload,
    ]
    .concat()
}

/// The reverse. `None` if the packet has another address, or is too short.
pub fn to_ipv4(packet: &[u8]) -> Option<Vec<u8>> {
    let (ends, mut payload) = (packet.get(8..40)?, packet[40..].to_vec());
    let (src, dst) = (
        ends[..16].strip_prefix(&PREFIX)?,
        ends[16..].strip_prefix(&PREFIX)?,
    );
    let (mut proto, mut fragment) = (packet[6], 0);
    let missing = usize::from(word(packet, 4)?).saturating_sub(payload.len());
    if proto == FRAGMENT_HEADER {
        let field = word(&payload, 2)?;
        (proto, fragment) = (payload[0], field >> 3 | (field & 1) << 13);
        payload = payload.get(8..)?.to_vec();
    }
    if proto == ICMPV6 && payload.len() >= 8 && fragment.trailing_zeros() >= 13 {
        let error = icmp_checksum(ends, &payload);
        let kind = KINDS.iter().find(|(_, own)| *own == payload[0]);
        if let Some(quote) = to_ipv4(&payload[8..]).filter(|_| payload[0] < 128) {
            payload = [&payload[..8], &quote].concat();
        }
        payload[0] = kind.map_or(payload[0], |(ipv4, _)| *ipv4);
        payload[2..4].fill(0);
        let sum = checksum(&payload) ^ error;
        payload[2..4].copy_from_slice(&sum.to_ne_bytes());
    }
    let rest = [packet[7], if proto == ICMPV6 { ICMP } else { proto }, 0, 0];
    let size = length(20 + payload.len() + missing);
    let mut header = [
        &[0x45, 0],
        &size[..],
        &[0, 0],
        &u16::to_be_bytes(fragment),
        &rest,
        src,
        dst,
    ]
    .concat();
    let sum = checksum(&header);
    header[10..12].copy_from_slice(&sum.to_ne_bytes());
    Some([header, payload].concat())
}

/// A frame of either family as one with IPv4, and whether it had IPv6.
pub fn as_ipv4_frame(frame: &[u8]) -> Option<(Vec<u8>, bool)> {
    if word(frame, 12)? != 0x86dd {
        return Some((frame.to_vec(), false));
    }
    Some((
        [&frame[..12], &[8, 0], &to_ipv4(&frame[14..])?].concat(),
        true,
    ))
}

/// The IPv4 address that is, or that stands for, the destination of a packet.
pub fn destination(packet: &[u8], is_v6: bool) -> [u8; 4] {
    let at = if is_v6 { 36 } else { 16 };
    *packet[at..].first_chunk().expect("an IP header")
}
