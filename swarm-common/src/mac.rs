//! MAC addresses of the overlay: a function of the address, so nothing has to be distributed.

/// 02:42:a:b:c:d for a.b.c.d (Docker's form).
#[inline(always)]
pub const fn of(address: [u8; 4]) -> [u8; 6] {
    let [a, b, c, d] = address;
    [0x02, 0x42, a, b, c, d]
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
    /// The task with this address, in network byte order, has it.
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
