//! The per-CPU map `scratch`, which holds a packet's [`Context`]. A program looks it up once and
//! passes the pointer down. The stack has only 512 bytes, and a spilled address takes 32 of those.
//!
//! Packet programs of one CPU do not interrupt each other, so no locks are needed. A packet can
//! interrupt a socket program, which therefore has no context.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;

use crate::global::Argument;

/// A part of the context. Each has one type, and is valid until the program returns, unless its
/// comment says otherwise.
#[derive(Clone, Copy)]
pub enum Slot {
    /// The packet's headers; translations update them.
    Parsed,
    /// The clock and the state of the agent's tables.
    Moment,
    /// Other headers: a quoted packet's, or the packet's after the program.
    OtherParsed,

    /// See `conntrack::Scratch` for each field.
    Conntrack,
    /// The other end of the packet's VXLAN.
    Tunnel,
    /// The search for the backend of a new flow.
    Search,
    /// The arguments and results of the last FIB lookup.
    FibParams,
    /// The last route to the outside.
    EgressRoute,
    /// The notes for the flow cache.
    FlowNotes,
    /// The packet's two ends, for the traffic matrix.
    Ends,
    /// The 5-tuples before and after the program, while tracing.
    TraceTuples,
    /// The reasons for the debug log.
    Reasons,
    /// The key of a lookup, written directly before it.
    Key,
    /// Memory for one function that calls no other with this slot.
    Temporary,
    /// The times of the last coalesced replies. It outlasts the packet.
    Coalesced,
    /// The buckets of the rate limits, which take all further slots and outlast the packet.
    RateLimits,
}

/// The number of slots, of 512 bytes each.
const SLOTS: usize = Slot::RateLimits as usize + 22;

/// The value of the map.
#[repr(C)]
pub struct Memory {
    slots: [[u64; 64]; SLOTS],
}

#[btf_map(name = "scratch")]
static SCRATCH: PerCpuArray<Memory, 1> = PerCpuArray::new();

/// All that a program knows about its packet. It dereferences to the packet's parsed headers.
#[derive(Clone, Copy)]
pub struct Context(*mut Memory);

impl Context {
    /// This CPU's context. Besides the entry points, only a function that needs a map's key in it
    /// calls this: Linux 6.1 takes no pointer that was an argument of a global function as a key.
    #[inline(always)]
    pub fn look_up() -> Option<Self> {
        SCRATCH.get_ptr_mut(0).map(Self)
    }

    /// The content of a slot. All zeros must be a valid `T`.
    #[inline(always)]
    pub fn get<T>(self, slot: Slot) -> &'static mut T {
        const { assert!(size_of::<T>() <= 512 && align_of::<T>() <= 8) }
        // SAFETY: inside this CPU's own element, which lives as long as the map. The types in the
        // slots that change their type consist of integers.
        unsafe {
            &mut *self
                .0
                .cast::<[u64; 64]>()
                .wrapping_add(slot as usize)
                .cast()
        }
    }

    /// The content of [`Slot::RateLimits`].
    #[inline(always)]
    pub fn rate_limits<T>(self) -> &'static mut T {
        const { assert!(size_of::<T>() <= (SLOTS - Slot::RateLimits as usize) * 512) }
        // SAFETY: as above.
        unsafe {
            &mut *self
                .0
                .cast::<[u64; 64]>()
                .wrapping_add(Slot::RateLimits as usize)
                .cast()
        }
    }
}

impl Argument for Context {
    type Raw = *mut Memory;

    #[inline(always)]
    fn into_raw(self) -> Self::Raw {
        self.0
    }

    #[inline(always)]
    fn from_raw(raw: Self::Raw) -> Option<Self> {
        (!raw.is_null()).then_some(Self(raw))
    }
}

/// The place for a map's key, see [`Context::look_up`].
#[inline(always)]
pub fn key<T>() -> Option<&'static mut T> {
    Some(Context::look_up()?.get(Slot::Key))
}

/// Copies a value between two places in maps. An assignment would call a function that allows for
/// overlaps, and takes stack.
#[inline(always)]
pub fn copy<T: Copy>(to: &mut T, from: &T) {
    // SAFETY: two references, one of which is exclusive.
    unsafe { core::ptr::copy_nonoverlapping(from, to, 1) };
}
