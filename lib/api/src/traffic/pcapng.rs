//! The blocks of a pcapng stream (draft-ietf-opsawg-pcapng), in little-endian byte order.

use swarm_model::{agent_call::CapturedFrame, time::Timestamp};

/// Wireshark and libpcap refuse longer Ethernet frames.
pub const MAX_SNAP_LEN: u32 = 262_144;

/// The Section Header Block, with which a stream begins.
pub fn section() -> Vec<u8> {
    const SECTION: u32 = 0x0a0d_0d0a;
    const BYTE_ORDER: u32 = 0x1a2b_3c4d;
    const VERSION: u32 = 1;
    const LENGTH_UNKNOWN: u32 = u32::MAX;
    block(
        SECTION,
        &[BYTE_ORDER, VERSION, LENGTH_UNKNOWN, LENGTH_UNKNOWN],
        &[],
    )
}

/// An Interface Description Block. Interfaces are numbered from 0, in the order of these blocks.
pub fn interface(name: &str, snap_len: u32) -> Vec<u8> {
    const INTERFACE: u32 = 1;
    const ETHERNET: u32 = 1;
    const IF_NAME: u16 = 2;
    const IF_TSRESOL: u16 = 9;
    const NANOSECONDS: &[u8] = &[9];
    let options = options(&[(IF_NAME, name.as_bytes()), (IF_TSRESOL, NANOSECONDS)]);
    block(INTERFACE, &[ETHERNET, snap_len], &options)
}

/// An Enhanced Packet Block.
pub fn packet(interface: u32, frame: &CapturedFrame) -> Vec<u8> {
    const PACKET: u32 = 6;
    let [high, low] = halves(frame.time);
    let copied = u32::try_from(frame.data.len()).unwrap_or_default();
    block(
        PACKET,
        &[interface, high, low, copied, frame.length],
        &frame.data,
    )
}

/// An Interface Statistics Block. `lost` counts from the beginning of the capture.
pub fn statistics(interface: u32, time: Timestamp, lost: u64, comment: Option<&str>) -> Vec<u8> {
    const STATISTICS: u32 = 5;
    const OPT_COMMENT: u16 = 1;
    const ISB_IFDROP: u16 = 5;
    let [high, low] = halves(time);
    let (comment, lost) = (comment.unwrap_or_default(), lost.to_le_bytes());
    let options = options(&[
        (OPT_COMMENT, comment.as_bytes()),
        (ISB_IFDROP, lost.as_slice()),
    ]);
    block(STATISTICS, &[interface, high, low], &options)
}

fn halves(Timestamp(nanos): Timestamp) -> [u32; 2] {
    [nanos >> 32, nanos & u64::from(u32::MAX)].map(|half| u32::try_from(half).unwrap_or_default())
}

/// A list of options with its end mark. A value that is empty or too long is left out.
fn options(values: &[(u16, &[u8])]) -> Vec<u8> {
    let mut list = Vec::new();
    for (code, value) in values {
        if let Ok(length @ 1..) = u16::try_from(value.len()) {
            list.extend(code.to_le_bytes());
            list.extend(length.to_le_bytes());
            list.extend_from_slice(value);
            list.resize(list.len().next_multiple_of(4), 0);
        }
    }
    list.extend([0; 4]);
    list
}

/// A block: its type and length, its content padded to four bytes, and its length again.
fn block(kind: u32, words: &[u32], rest: &[u8]) -> Vec<u8> {
    let size = 12 + 4 * words.len() + rest.len().next_multiple_of(4);
    let length = u32::try_from(size).unwrap_or_default();
    let mut block = Vec::with_capacity(size);
    for word in [kind, length].iter().chain(words) {
        block.extend_from_slice(&word.to_le_bytes());
    }
    block.extend_from_slice(rest);
    block.resize(size - 4, 0);
    block.extend_from_slice(&length.to_le_bytes());
    block
}
