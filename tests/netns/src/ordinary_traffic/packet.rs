//! IPv4 packets with a tag by which their receiver knows them after translation. The tag is TCP's
//! timestamp, or UDP's payload.

use std::net::{Ipv4Addr, SocketAddrV4};

use swarm_abi::hdr::{
    ipproto::{TCP, UDP},
    tcp::PSH,
};

/// The bytes of data in a segment with PSH.
pub(super) const PAYLOAD: u16 = 16;
const IP_HEADER: u16 = 20;

#[derive(Debug, Clone, Copy)]
pub(super) enum Transport {
    Tcp { flags: u8, seq: u32, ack: u32 },
    Udp,
}

/// The kernel fills in the length and the checksum of the IP header.
pub(super) fn build(
    from: SocketAddrV4,
    to: SocketAddrV4,
    transport: Transport,
    tag: u32,
) -> Vec<u8> {
    let (proto, length, checksum_at) = match transport {
        Transport::Tcp { flags, .. } if flags & PSH != 0 => (TCP, 32 + PAYLOAD, 36),
        Transport::Tcp { .. } => (TCP, 32, 36),
        Transport::Udp => (UDP, 12, 26),
    };
    let mut bytes = Vec::with_capacity((IP_HEADER + length).into());
    let mut put = |part: &[u8]| bytes.extend_from_slice(part);
    put(&[0x45, 0, 0, 0, 0, 1, 0x40, 0, 64, proto, 0, 0]);
    put(&from.ip().octets());
    put(&to.ip().octets());
    put(&from.port().to_be_bytes());
    put(&to.port().to_be_bytes());
    if let Transport::Tcp { flags, seq, ack } = transport {
        put(&seq.to_be_bytes());
        put(&ack.to_be_bytes());
        // The largest window, two NOPs, and the kind and length of the timestamps.
        put(&[0x80, flags, 0xff, 0xff, 0, 0, 0, 0, 1, 1, 8, 10]);
    } else {
        put(&length.to_be_bytes());
        put(&[0, 0]);
    }
    put(&tag.to_be_bytes());
    let checksum = checksum(u32::from(proto) + u32::from(length), &bytes[12..]);
    bytes[checksum_at..checksum_at + 2].copy_from_slice(&checksum);
    bytes.resize((IP_HEADER + length).into(), 0);
    bytes
}

/// The checksum of RFC 1071. It is never zero, which means none to UDP.
fn checksum(mut sum: u32, mut bytes: &[u8]) -> [u8; 2] {
    while let [high, low, rest @ ..] = bytes {
        sum += u32::from(*high) << 8 | u32::from(*low);
        bytes = rest;
    }
    let [_, _, high, low] = (0xffff - sum % 0xffff).to_be_bytes();
    [high, low]
}

/// The source, the destination and the tag.
pub(super) fn parse(bytes: &[u8]) -> Option<(SocketAddrV4, SocketAddrV4, u32)> {
    let tag_at = match *bytes.get(9)? {
        TCP => 44,
        UDP => 28,
        _ => return None,
    };
    let tag = u32::from_be_bytes(*bytes.get(tag_at..)?.first_chunk()?);
    let address = |ip: usize, port: usize| {
        SocketAddrV4::new(
            Ipv4Addr::new(bytes[ip], bytes[ip + 1], bytes[ip + 2], bytes[ip + 3]),
            u16::from_be_bytes([bytes[port], bytes[port + 1]]),
        )
    };
    Some((address(12, 20), address(16, 22), tag))
}
