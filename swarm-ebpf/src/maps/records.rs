//! The per-CPU array `records`. A record has all that a packet needs of one port, backend or route,
//! so that it costs one array lookup and no hash. The programs fill it from the agent's tables and
//! the FIB, and a stamp says how long it holds.
//!
//! The agent cannot write these: it does not know the next hops' MAC addresses.
//! No other CPU reads a record, so it needs no barrier.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;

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

    /// The record at a key's position. All zeros must be a valid `T`, and a range has one type.
    #[inline(always)]
    pub fn at<T>(self, key: u32) -> Option<&'static mut T> {
        const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
        const { assert!(size_of::<T>() <= size_of::<Element>() && align_of::<T>() <= 8) }
        let element = RECORDS.get_ptr_mut(self.0 + (key.wrapping_mul(GOLDEN) >> (32 - self.1)))?;
        // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
        Some(unsafe { &mut *element.cast() })
    }
}

type Element = [u64; 16];

#[btf_map(name = "records")]
static RECORDS: PerCpuArray<Element, { Records::CLIENTS.next(0).0 as usize }> = PerCpuArray::new();
