//! Who may reach a published port: the entries of the map `allowed`.
//!
//! The map finds the longest prefix that matches. A key begins with the number of a list, which
//! always counts, so that one map holds all lists. Ports with the same sources share a list, so a
//! port range costs as much as one port. A port whose list is empty admits no client.
//!
//! Each task has a list of its own subnets ([`task_subnets`]). A client outside whose address is in
//! one of them is shown to that task as its gateway.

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

/// The lists of published ports have lower numbers than this one.
pub const FIRST_RESERVED_LIST: u32 = 1 << 30;

/// The list of the subnets to which the task behind a veth is attached, by any of its interfaces.
#[inline(always)]
pub const fn task_subnets(ifindex: u32) -> u32 {
    FIRST_RESERVED_LIST | (ifindex % (FIRST_RESERVED_LIST / 2))
}
/// The list of the subnets that the host routes through `swlocal0`. Masqueraded packets must not
/// follow those routes.
pub const ROUTED_SUBNETS: u32 = IPV6_LIST - 1;
/// The list of the addresses that containers of this node have on sub-interfaces. With ipvlan,
/// frames for them have the node's MAC address.
pub const SUB_INTERFACES: u32 = ROUTED_SUBNETS - 1;
/// Bits of a whole client: four bytes of list number, sixteen of address.
pub const CLIENT_BITS: u32 = 160;

impl AllowedClient {
    /// The list in which a subnet or an address is kept. Each family has its own, because `::/0`
    /// would contain the IPv4-mapped addresses.
    #[inline(always)]
    pub const fn list_of(list: u32, addr: Addr) -> u32 {
        if addr.is_v4() { list } else { list ^ IPV6_LIST }
    }
}

/// The bit in which the numbers of a list's two families differ.
pub const IPV6_LIST: u32 = 1 << 31;

impl AllowedKey {
    /// The clients of a subnet. `prefix_len` counts the bits of its own family.
    pub const fn subnet(list: u32, addr: Addr, prefix_len: u8) -> Self {
        Self {
            prefix_len: bits_before(addr) + prefix_len as u32,
            client: AllowedClient {
                list: AllowedClient::list_of(list, addr),
                addr,
            },
        }
    }

    /// The prefix length of its subnet.
    pub const fn subnet_prefix_len(&self) -> u32 {
        self.prefix_len
            .saturating_sub(bits_before(self.client.addr))
    }
}

/// The bits of a client before those of its address.
const fn bits_before(addr: Addr) -> u32 {
    CLIENT_BITS - if addr.is_v4() { 32 } else { 128 }
}

const _: () = assert!(size_of::<AllowedClient>() * 8 == CLIENT_BITS as usize);
