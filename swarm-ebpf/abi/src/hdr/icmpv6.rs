//! ICMP for IPv6 (RFC 4443) and neighbour discovery (RFC 4861). The header is that of [`icmp`].

use super::icmp;

/// Destination unreachable.
pub const UNREACHABLE: u8 = 1;
/// Code of [`UNREACHABLE`]: there is no route.
pub const NO_ROUTE: u8 = 0;
/// Code of [`UNREACHABLE`]: no socket is bound on the port.
pub const PORT_UNREACHABLE: u8 = 4;
/// Packet too big.
pub const TOO_BIG: u8 = 2;
/// Hop limit exceeded.
pub const TIME_EXCEEDED: u8 = 3;
/// A header that the sender cannot interpret.
pub const PARAMETER_PROBLEM: u8 = 4;
/// Echo request.
pub const ECHO_REQUEST: u8 = 128;
/// Echo reply.
pub const ECHO_REPLY: u8 = 129;
/// Router solicitation, the first type of neighbour discovery.
pub const ROUTER_SOLICITATION: u8 = 133;
/// Router advertisement.
pub const ROUTER_ADVERTISEMENT: u8 = 134;
/// Neighbour solicitation.
pub const NEIGHBOUR_SOLICITATION: u8 = 135;
/// Neighbour advertisement.
pub const NEIGHBOUR_ADVERTISEMENT: u8 = 136;
/// Redirect, the last type of neighbour discovery.
pub const REDIRECT: u8 = 137;
/// Length of a solicitation or advertisement with one link-layer address.
pub const NEIGHBOUR_LEN: usize = 32;
/// The hop limit of neighbour discovery, which proves that no router has forwarded a message.
pub const NEIGHBOUR_HOPS: u8 = 255;

/// The type of ICMP for IPv4 with the same meaning. Those of neighbour discovery stay as they are,
/// and all others become 254.
#[inline(always)]
pub const fn as_icmp(kind: u8) -> u8 {
    match kind {
        UNREACHABLE | TOO_BIG => icmp::UNREACHABLE,
        TIME_EXCEEDED => icmp::TIME_EXCEEDED,
        PARAMETER_PROBLEM => icmp::PARAMETER_PROBLEM,
        ECHO_REQUEST => icmp::ECHO_REQUEST,
        ECHO_REPLY => icmp::ECHO_REPLY,
        ROUTER_SOLICITATION..=REDIRECT => kind,
        _ => 254,
    }
}
