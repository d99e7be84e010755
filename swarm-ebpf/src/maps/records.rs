//! The per-CPU array `records`. A record has all that a packet needs of one port, backend or route,
//! so that it costs one array lookup and no hash. The programs fill it from the agent's tables and
//! the FIB, and a stamp says how long it holds.
//!
//! The agent cannot write these: it does not know the next hops' MAC addresses.
//! No other CPU reads a record, so it needs no barrier.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;

use crate::scratch::{Guard, TryCell};

/// A range of the array: its first index, and the bits of a position. Two keys with the same
/// position replace each other.
#[derive(Clone, Copy)]
pub struct Records(u32, u32);

impl Records {
    /// Published ports at the node's addresses.
    pub const PORTS: Self = Self(0, 8);
    /// Backends of those.
    pub const BACKENDS: Self = Self::PORTS.next(10);
    /// Routes to other nodes.
    pub const PEERS: Self = Self::BACKENDS.next(9);
    /// Routes to clients, for XDP.
    pub const CLIENTS: Self = Self::PEERS.next(8);

    const fn next(self, bits: u32) -> Self {
        Self(self.0 + (1 << self.1), bits)
    }
}

/// The type of the records in a range.
///
/// # Safety
///
/// All zeros must be a valid value, and no other type may have the range.
pub unsafe trait Record: Sized + 'static {
    const RANGE: Records;

    /// Borrows the record at a key's position. `None` if it is still in use.
    #[inline(always)]
    fn at(key: u32) -> Option<Guard<'static, Self>> {
        const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
        const { assert!(size_of::<TryCell<Self>>() <= size_of::<Element>() && align_of::<Self>() <= 8) }
        let Records(first, bits) = Self::RANGE;
        let element = RECORDS.get_ptr_mut(first + (key.wrapping_mul(GOLDEN) >> (32 - bits)))?;
        // SAFETY: this CPU's own element, which is only ever used as this type.
        unsafe { &*element.cast::<TryCell<Self>>() }.borrow()
    }
}

type Element = [u64; 16];

#[btf_map(name = "records")]
static RECORDS: PerCpuArray<Element, { Records::CLIENTS.next(0).0 as usize }> = PerCpuArray::new();
