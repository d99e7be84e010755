//! MAC addresses of the overlay: a function of the address, so nothing has to be distributed.

use crate::addr::Addr;

/// 02:42:a:b:c:d for a.b.c.d (Docker's form).
#[inline(always)]
pub const fn of(address: [u8; 4]) -> [u8; 6] {
    let [a, b, c, d] = address;
    [0x02, 0x42, a, b, c, d]
}

/// The MAC address for an address of either family. That of an IPv6 address stands for nothing.
#[inline(always)]
pub const fn of_addr(addr: &Addr) -> [u8; 6] {
    let [a, b, c, d] = addr.v4_octets();
    [0x02, if addr.is_v4() { 0x42 } else { 0x43 }, a, b, c, d]
}

/// The MAC address of a multicast group (RFC 1112 section 6.4, RFC 2464 section 7), or else that
/// for a broadcast.
#[inline(always)]
pub const fn of_group(group: &Addr) -> [u8; 6] {
    match (group.is_v4(), group.v4_octets()) {
        (false, [a, b, c, d]) => [0x33, 0x33, a, b, c, d],
        (true, [224..=239, b, c, d]) => [0x01, 0x00, 0x5e, b & 0x7f, c, d],
        (true, _) => [0xff; 6],
    }
}

/// The IPv6 link-local address of the endpoint with this IPv4 address: the EUI-64 of its MAC
/// address (RFC 4291 appendix A).
#[inline(always)]
pub const fn link_local([a, b, c, d]: [u8; 4]) -> Addr {
    Addr::from_octets([
        0xfe, 0x80, 0, 0, 0, 0, 0, 0, 0, 0x42, a, 0xff, 0xfe, b, c, d,
    ])
}

/// The reverse of [`link_local`].
#[inline(always)]
pub const fn link_local_owner(addr: &Addr) -> Option<[u8; 4]> {
    let [prefix, zero, third, fourth] = addr.words_be;
    if prefix != 0xfe80_0000_u32.to_be() || zero != 0 {
        return None;
    }
    match (third.to_ne_bytes(), fourth.to_ne_bytes()) {
        ([0, 0x42, a, 0xff], [0xfe, b, c, d]) => Some([a, b, c, d]),
        _ => None,
    }
}

/// A bit in the first byte of the task's MAC address, in a client's packet to the backend node:
/// that node may reply to the client directly (DSR).
pub const DSR: u8 = 4;

/// The address a MAC address of the overlay stands for.
#[inline(always)]
pub const fn address(mac: [u8; 6]) -> Option<[u8; 4]> {
    match mac {
        [0x02, 0x42, a, b, c, d] => Some([a, b, c, d]),
        _ => None,
    }
}

/// A step of the mesh's probe for the task that has a connection. It replaces the task's MAC
/// address in a client's packet between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MeshProbe {
    /// Does the receiver have the connection? The number is the position in `sites` at which the
    /// sender would continue.
    Request(u32),
    /// It does not. The number is that of the request.
    NotFound(u32),
    /// The task with this IPv4 address, in network byte order, has it.
    Found(u32),
}

impl MeshProbe {
    /// The step that a MAC address stands for.
    #[inline(always)]
    pub const fn read([_, kind, number @ ..]: [u8; 6]) -> Option<Self> {
        match kind {
            0x50 => Some(Self::Request(u32::from_ne_bytes(number))),
            0x51 => Some(Self::NotFound(u32::from_ne_bytes(number))),
            0x52 => Some(Self::Found(u32::from_ne_bytes(number))),
            _ => None,
        }
    }

    /// The MAC address that stands for this step.
    #[inline(always)]
    pub const fn mac(self) -> [u8; 6] {
        let (kind, number) = match self {
            Self::Request(position) => (0x50, position),
            Self::NotFound(position) => (0x51, position),
            Self::Found(task_be) => (0x52, task_be),
        };
        let [a, b, c, d] = number.to_ne_bytes();
        [0x02, kind, a, b, c, d]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_survives() {
        assert_eq!(of([10, 0, 1, 200]), [0x02, 0x42, 10, 0, 1, 200]);
        assert_eq!(address(of([10, 0, 1, 200])), Some([10, 0, 1, 200]));
        assert_eq!(address([0x02, 0x43, 10, 0, 1, 200]), None);
    }
}
