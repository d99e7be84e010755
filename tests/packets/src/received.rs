//! A packet as its receiver sees it.

use std::fmt;

use swarm_abi::csum::{fold, words};

use crate::ipv6::as_ipv4_frame;
use crate::packet::{Body, Ip};

/// Offsets in a frame: the IPv4 header without options, the transport header.
const L3: usize = 14;
const L4: usize = 34;
/// Offset of the packet that an ICMP error quotes, in the ICMP message.
const QUOTED: usize = 8;

/// "More fragments" and the offset.
const FRAGMENT: u16 = 0x3fff;
const OFFSET: u16 = 0x1fff;

/// The 5-tuple of an IPv4 packet. Time to live and payload are not compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tuple {
    pub proto: u8,
    pub src: [u8; 4],
    pub dst: [u8; 4],
    /// Of an ICMP echo the identifier, of other ICMP messages and later fragments 0.
    pub sport: u16,
    pub dport: u16,
    /// Whether the addresses stand for those of IPv6, see [`crate::ipv6`].
    pub is_v6: bool,
}

impl fmt::Debug for Tuple {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            proto,
            sport,
            dport,
            ..
        } = self;
        let [src, dst] = [self.src, self.dst].map(std::net::Ipv4Addr::from);
        let family = if self.is_v6 { ", IPv6" } else { "" };
        write!(f, "{src}:{sport} > {dst}:{dport} ({proto}{family})")
    }
}

impl Tuple {
    /// Those of a reply.
    pub fn reversed(self) -> Self {
        Self {
            src: self.dst,
            dst: self.src,
            sport: self.dport,
            dport: self.sport,
            ..self
        }
    }

    /// Those of a packet that is about to be sent.
    pub fn of(ip: &Ip) -> Self {
        let (proto, sport, dport) = match ip.body {
            Body::Tcp(sport, dport, _) => (6, sport, dport),
            Body::Udp(sport, dport) => (17, sport, dport),
            Body::Icmp(_, id) => (1, id, id),
            Body::Other(proto) => (proto, 0, 0),
        };
        Self {
            proto,
            src: ip.src,
            dst: ip.dst,
            sport,
            dport,
            is_v6: false,
        }
    }

    /// Those of a frame.
    pub fn seen(frame: &[u8]) -> Option<Self> {
        Self::parse(frame, L3)
    }

    /// Those of the packet that an ICMP error quotes.
    pub fn quoted(frame: &[u8]) -> Option<Self> {
        Self::parse(frame, L4 + QUOTED)
    }

    fn parse(frame: &[u8], start: usize) -> Option<Self> {
        let (frame, is_v6) = as_ipv4_frame(frame)?;
        let packet = frame.get(start..)?;
        let proto = *packet.get(9)?;
        let word = |at: usize| Some(u16::from_be_bytes(*packet.get(at..)?.first_chunk()?));
        let (sport, dport) = if word(6)? & OFFSET != 0 {
            (0, 0)
        } else if proto == 6 || proto == 17 {
            (word(20)?, word(22)?)
        } else if proto == 1 && matches!(packet.get(20)?, 0 | 8) {
            (word(24)?, word(24)?)
        } else {
            (0, 0)
        };
        Some(Self {
            proto,
            src: *packet.get(12..)?.first_chunk()?,
            dst: *packet.get(16..)?.first_chunk()?,
            sport,
            dport,
            is_v6,
        })
    }
}

/// Whether the checksums of an IPv4 frame are right; those of a fragment cannot be known.
pub fn has_right_checksums(frame: &[u8]) -> bool {
    let (frame, _) = as_ipv4_frame(frame).unwrap_or_default();
    let Some(header) = frame.get(L3..L4) else {
        return false;
    };
    let is_right = |bytes: &[u8], rest: u32| fold(words(bytes) + rest) == 0xffff;
    if !is_right(header, 0) {
        return false;
    }
    let length = usize::from(u16::from_be_bytes([header[2], header[3]]));
    let Some(transport) = frame.get(L4..L3 + length) else {
        return false;
    };
    if u16::from_be_bytes([header[6], header[7]]) & FRAGMENT != 0 {
        return true;
    }
    let proto = header[9];
    let size = u32::from(u16::try_from(transport.len()).unwrap_or_default().to_be());
    let pseudo = words(&header[12..]) + u32::from(u16::from_ne_bytes([0, proto])) + size;
    match proto {
        1 => is_right(transport, 0),
        6 => is_right(transport, pseudo),
        17 => transport.get(6..8) == Some(&[0; 2]) || is_right(transport, pseudo),
        _ => true,
    }
}
