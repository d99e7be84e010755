//! The per-CPU map `scratch`: what does not fit the stack of 512 bytes. An address takes 32 of
//! those once the compiler spills it, so the slow path passes references into this map instead.
//!
//! Nothing in it is valid after the program has returned. Packet programs of one CPU do not
//! interrupt each other, so no locks are needed. A packet can interrupt a socket program, which
//! therefore must not use it.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;

/// An element of the map. Each has one type.
#[derive(Clone, Copy)]
pub enum Slot {
    /// Which copy of the agent's tables the packet uses.
    Flips,
    /// The current packet's headers; translations update them.
    Parsed,
    /// Other headers than those: a quoted packet's, or the packet's after the program.
    OtherParsed,
    /// The interface through which the packet has come.
    Sender,
    /// Any other interface, until the next one is looked up.
    Interface,
    /// Until the next endpoint is looked up.
    Endpoint,
    /// Until the next published port is looked up.
    Port,
    /// See `conntrack::Scratch` for each field.
    Conntrack,
    /// Where the packet goes to or comes from in VXLAN.
    Tunnel,
    /// The search for the backend of a new flow.
    Search,
    /// Until the next FIB lookup.
    FibParams,
    /// Until the next route to the outside is looked up.
    EgressRoute,
    /// The packet as the flow cache has seen it.
    Arrived,
    /// The same for XDP.
    #[cfg(target_arch = "bpf")]
    XdpKey,
    /// What the slow path has done, for the flow cache.
    FlowNotes,
    /// The packet's two ends, for the traffic matrix.
    Ends,
    /// The key of a lookup in a trie, written directly before it.
    TrieKey,
    /// For the duration of one function that calls no other with this slot.
    Temporary,
}

const SLOTS: usize = Slot::Temporary as usize + 1;

type Element = [u64; 64];

#[btf_map(name = "scratch")]
static SCRATCH: PerCpuArray<Element, SLOTS> = PerCpuArray::new();

/// This CPU's content of a slot. All zeros must be a valid `T`.
#[inline(always)]
pub fn get<T>(slot: Slot) -> Option<&'static mut T> {
    const { assert!(size_of::<T>() <= size_of::<Element>() && align_of::<T>() <= 8) }
    let element = SCRATCH.get_ptr_mut(slot as u32)?;
    // SAFETY: this CPU's own element, which lives as long as the map. The types in
    // `Slot::Temporary` consist of integers.
    Some(unsafe { &mut *element.cast() })
}

/// Copies a value between two places in maps. An assignment would call a function that allows for
/// overlaps, and takes stack.
#[inline(always)]
pub fn copy<T: Copy>(to: &mut T, from: &T) {
    // SAFETY: two references, one of which is exclusive.
    unsafe { core::ptr::copy_nonoverlapping(from, to, 1) };
}
