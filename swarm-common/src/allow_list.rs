//! Who may reach a published port: the entries of the map `allowed`.
//!
//! The map finds the longest prefix that matches. A key begins with the number of a list, which
//! always counts, so that one map holds all lists. Ports with the same sources share a list, so a
//! port range costs as much as one port. A port whose list is empty admits no client.
//!
//! List 0 has the subnets of this node's tasks. A client outside whose address is also in one of
//! them is shown to a task as its gateway.

use crate::addr::Addr;

/// Key of an entry: a number of bits, and what they are compared with.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct AllowedKey {
    /// How many bits of `client` count, from its first one on.
    pub prefix_len: u32,
    /// The list, and the first address of a subnet on it.
    pub client: AllowedClient,
}

/// A client of a published port.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct AllowedClient {
    /// [`crate::maps::PublishedValue::allow_list`] of the port.
    pub list: u32,
    /// The client's address.
    pub addr: Addr,
}

/// Value of an entry.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct AllowedValue {
    /// Zero: presence is the meaning.
    pub flags: u32,
}

/// The list of the subnets to which tasks of this node are attached.
pub const TASK_SUBNETS: u32 = 0;
/// The list of the subnets that the host routes through `swlocal0`. Masqueraded packets must not
/// follow those routes.
pub const ROUTED_SUBNETS: u32 = u32::MAX;
/// Bits of a whole client: four bytes of list number, sixteen of address.
pub const CLIENT_BITS: u32 = 160;
/// Bits of an IPv4 address, which are the last ones.
const IPV4_BITS: u32 = 32;

impl AllowedKey {
    /// A subnet to which a task of this node is attached.
    pub const fn of_tasks(first: [u8; 4], prefix_len: u8) -> Self {
        Self::subnet(TASK_SUBNETS, first, prefix_len)
    }

    /// The clients of an IPv4 subnet.
    pub const fn subnet(list: u32, first: [u8; 4], prefix_len: u8) -> Self {
        Self {
            prefix_len: CLIENT_BITS - IPV4_BITS + prefix_len as u32,
            client: AllowedClient {
                list,
                addr: Addr::v4(first),
            },
        }
    }

    /// The length of an IPv4 subnet's prefix.
    pub const fn ipv4_prefix_len(&self) -> u32 {
        self.prefix_len.saturating_sub(CLIENT_BITS - IPV4_BITS)
    }
}

const _: () = assert!(size_of::<AllowedClient>() * 8 == CLIENT_BITS as usize);
