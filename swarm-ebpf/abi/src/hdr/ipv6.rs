//! IPv6 and its fragment header (RFC 8200).

use super::ipv4::TTL;
use crate::addr::Addr;

/// Length of the fixed header.
pub const LEN: usize = 40;
/// Offset of the payload length.
pub const LEN_OFFSET: usize = 4;
/// Offset of the next header's number. The hop limit follows it.
pub const NEXT_OFFSET: usize = 6;
/// Offset of the source address.
pub const SRC_OFFSET: usize = 8;
/// Offset of the destination address.
pub const DST_OFFSET: usize = 24;
/// The MTU that every link has.
pub const MIN_MTU: u32 = 1280;
/// Length of the fragment header.
pub const FRAGMENT_LEN: usize = 8;
/// The offset in a fragment header, network byte order.
pub const OFFSET_BE: u16 = 0xfff8_u16.to_be();

/// The fixed header as words of 32 bits. The flow label has 16 bits here.
#[inline(always)]
pub const fn header(src: &Addr, dst: &Addr, next: u8, payload_len: u16, label: u16) -> [u32; 10] {
    let [high, low] = payload_len.to_be_bytes();
    let first = (0x6000_0000 | label as u32).to_be();
    let second = u32::from_ne_bytes([high, low, next, TTL]);
    let (s, d) = (&src.words_be, &dst.words_be);
    [
        first, second, s[0], s[1], s[2], s[3], d[0], d[1], d[2], d[3],
    ]
}
