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

/// What a SYN between two nodes asks or says about its backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum HandoffStep {
    /// Deliver it if the task listens, and return it otherwise.
    Offer = 0x53,
    /// Return it in any case.
    Check,
    /// Returned: the task has no listener, or is gone.
    Refused,
    /// Returned: the task listens.
    Listening,
}

/// A step of failover. It replaces the task's MAC address in a SYN between nodes, or in a datagram
/// for a stopping task, which is only offered or refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handoff {
    /// What the receiver does or learns.
    pub step: HandoffStep,
    /// How many backends the SYN has left, at most [`Self::MAX_HOPS`].
    pub hops: u8,
    /// [`DSR`] or 0.
    pub dsr: u8,
    /// What the packet itself does not say. On the mesh that is the backend's IPv4 address, network
    /// byte order, and on an overlay network the number of the service.
    pub subject: u32,
}

impl Handoff {
    /// After so many backends a SYN is delivered without asking.
    pub const MAX_HOPS: u8 = 15;

    /// The step that a MAC address stands for.
    #[inline(always)]
    pub const fn read([flags, kind, subject @ ..]: [u8; 6]) -> Option<Self> {
        let step = match kind {
            0x53 => HandoffStep::Offer,
            0x54 => HandoffStep::Check,
            0x55 => HandoffStep::Refused,
            0x56 => HandoffStep::Listening,
            _ => return None,
        };
        if flags & 3 != 0x02 {
            return None;
        }
        Some(Self {
            step,
            hops: flags >> 4,
            dsr: flags & DSR,
            subject: u32::from_ne_bytes(subject),
        })
    }

    /// The MAC address that stands for this step.
    #[inline(always)]
    pub const fn mac(self) -> [u8; 6] {
        let [a, b, c, d] = self.subject.to_ne_bytes();
        let flags = 0x02 | self.dsr | self.hops << 4;
        [flags, self.step as u8, a, b, c, d]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handoff_survives_and_is_no_other_address() {
        use HandoffStep::{Check, Listening, Offer, Refused};
        for step in [Offer, Check, Refused, Listening] {
            for (hops, dsr) in [(0, 0), (Handoff::MAX_HOPS, DSR)] {
                let subject = 0x0102_0304;
                let handoff = Handoff {
                    step,
                    hops,
                    dsr,
                    subject,
                };
                let mac = handoff.mac();
                assert_eq!(Handoff::read(mac), Some(handoff));
                assert_eq!((address(mac), MeshProbe::read(mac)), (None, None));
            }
        }
        assert_eq!(Handoff::read(of([10, 0, 1, 200])), None);
    }

    #[test]
    fn address_survives() {
        assert_eq!(of([10, 0, 1, 200]), [0x02, 0x42, 10, 0, 1, 200]);
        assert_eq!(address(of([10, 0, 1, 200])), Some([10, 0, 1, 200]));
        assert_eq!(address([0x02, 0x43, 10, 0, 1, 200]), None);
    }
}
