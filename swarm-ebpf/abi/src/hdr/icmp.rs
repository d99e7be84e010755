//! ICMP (RFC 792): echo and its identifier, port unreachable, frag-needed (RFC 1191).

/// Length of the header.
pub const LEN: usize = 8;
/// Offset of the checksum.
pub const CSUM_OFFSET: usize = 2;
/// Offset of an echo's identifier.
pub const ID_OFFSET: usize = 4;
/// Echo reply.
pub const ECHO_REPLY: u8 = 0;
/// Destination unreachable.
pub const UNREACHABLE: u8 = 3;
/// Code of [`UNREACHABLE`]: there is no route, or the next hop is silent.
pub const HOST_UNREACHABLE: u8 = 1;
/// Code of [`UNREACHABLE`]: no socket is bound on the port.
pub const PORT_UNREACHABLE: u8 = 3;
/// Code of [`UNREACHABLE`]: fragmentation needed and DF set.
pub const FRAG_NEEDED: u8 = 4;
/// Echo request.
pub const ECHO_REQUEST: u8 = 8;
/// Time to live exceeded.
pub const TIME_EXCEEDED: u8 = 11;
/// A header that the sender cannot interpret.
pub const PARAMETER_PROBLEM: u8 = 12;

/// Whether messages of this type report an error about a packet, which they quote.
#[inline(always)]
pub const fn is_error(kind: u8) -> bool {
    kind == UNREACHABLE || kind == TIME_EXCEEDED || kind == PARAMETER_PROBLEM
}

/// The header.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IcmpHdr {
    /// Type.
    pub kind: u8,
    /// Code.
    pub code: u8,
    /// Checksum over the whole message.
    pub csum_be: u16,
    /// Echo: identifier. Unreachable: unused.
    pub id_be: u16,
    /// Echo: sequence number. Frag-needed: next hop's MTU.
    pub seq_be: u16,
}

const _: () = assert!(size_of::<IcmpHdr>() == LEN);
