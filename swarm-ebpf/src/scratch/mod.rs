//! The per-CPU map `scratch`, which holds a packet's [`Context`]. A program looks it up once and
//! passes the reference down. The stack has only 512 bytes, and a spilled address takes 32 of those.
//!
//! Packet programs of one CPU do not interrupt each other, so no locks are needed. A packet can
//! interrupt a socket program, which therefore has no context.
//!
//! This directory defines the types in the map, for each of which all zeros must be valid. Their
//! methods are in the modules that use them.

mod conntrack;
mod ends;
mod moment;
mod parsed;
mod path;
mod search;
mod try_cell;

use crate::shared::Shared;
use core::cell::Cell;
use core::ops::Deref;

use aya_ebpf::bindings::{bpf_fib_lookup, bpf_sock_tuple, bpf_tunnel_key};
use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;
use swarm_abi::config::SkbLayout;
use swarm_abi::flow::FlowEntry;
use swarm_abi::hdr::{EthHdr, ipv6, udp};
use swarm_abi::maps::{Event, FlowKey, IpsecKey, NodeKey, QuotaKey, SocketLbRecord};

pub use self::conntrack::{Found, Pool, Scratch};
pub use self::ends::{Ends, Tally};
pub use self::moment::{Moment, Side};
pub use self::parsed::Parsed;
pub use self::path::{Egress, Notes, Outer, Route, Tunnel};
pub use self::search::{Ask, Origin, Search};
pub use self::try_cell::{Guard, TryCell};

/// All that a program knows about its packet. It dereferences to the packet's parsed headers.
///
/// A function that takes `&mut Context` can take no reference into it. So the fields that are written
/// while a packet is sent to an address in the context are cells.
#[repr(C)]
pub struct Context {
    /// The packet's headers; translations update them.
    pub parsed: Parsed,
    pub moment: Moment,
    /// The notes for the flow cache.
    pub notes: Notes,
    /// The packet's two ends, for the traffic matrix.
    pub ends: Ends,
    /// The packet's flow.
    pub ct: Scratch,
    /// The other end of the packet's VXLAN.
    pub tunnel: Tunnel,
    /// The search for the backend of a new flow.
    pub search: Search,
    /// The last route to the outside.
    pub egress: Route,
    /// Other headers: a quoted packet's, or the packet's after the program.
    pub other: Parsed,
    /// The argument of a socket lookup.
    pub query: Query,
    /// The arguments and results of a FIB lookup.
    pub fib: TryCell<bpf_fib_lookup>,
    /// The inner Ethernet header of a packet that is being encapsulated.
    pub inner: TryCell<EthHdr>,
    /// The beginning of a packet that is being rebuilt.
    pub quote: TryCell<Quote>,
    /// The packet's `struct sk_buff`, as far as it is read.
    pub skb: [u64; SkbLayout::BYTES.next_power_of_two() / 8],
    /// The outer headers that the VXLAN device has removed.
    pub tunnel_key: bpf_tunnel_key,
    /// The report of a drop.
    pub event: Event,
    /// The 5-tuples before and after the program, while tracing.
    pub traced: [FlowKey; 2],
    /// The times of the last coalesced packets of TCP and of UDP. They outlast the packet.
    pub coalesced: [[u32; 128]; 2],
    /// The buckets of the rate limits, which outlast the packet too.
    pub rate_limits: [Bucket; BUCKETS],
}

/// The most that an ICMP error quotes: the headers of a first IPv6 fragment.
pub type Quote = [u32; (ipv6::LEN + ipv6::FRAGMENT_LEN + udp::LEN) / 4];

/// The argument of a socket lookup.
pub struct Query {
    pub tuple: bpf_sock_tuple,
    pub len: u32,
}

/// The number of buckets for rate limits.
pub const BUCKETS: usize = 1_408;

/// The count of a rate limit in one second.
pub struct Bucket {
    pub second: Cell<u32>,
    pub used: Cell<u32>,
}

/// Keys and values for the map operations of packet programs. They are not in the context, because
/// Linux 6.1 takes no pointer that was an argument of a global function for either.
pub struct Keys {
    pub flow: TryCell<FlowKey>,
    pub fragment: TryCell<FlowEntry>,
    pub ipsec: TryCell<IpsecKey>,
    pub node: TryCell<NodeKey>,
    pub quota: TryCell<QuotaKey>,
    pub socket: TryCell<SocketLbRecord>,
}

/// The reasons for the debug log.
pub struct Reasons {
    /// A bit for each reason.
    pub noted: u32,
    pub numbers: [[u32; 2]; u32::BITS as usize],
}

#[repr(C)]
struct Memory {
    context: Context,
    keys: Keys,
    reasons: Shared<Reasons>,
}

/// Its value is words, because the kernel need not know these types.
#[btf_map(name = "scratch")]
static SCRATCH: PerCpuArray<[u64; size_of::<Memory>() / 8], 1> = PerCpuArray::new();

#[inline(always)]
fn memory() -> Option<*mut Memory> {
    const { assert!(align_of::<Memory>() == 8) }
    Some(SCRATCH.get_ptr_mut(0)?.cast())
}

impl Context {
    /// This CPU's context.
    ///
    /// # Safety
    ///
    /// Only a packet program may call this, and only once.
    #[inline(always)]
    pub unsafe fn look_up<'a>() -> Option<&'a mut Self> {
        // SAFETY: this CPU's own element, and the only reference to this part of it.
        Some(unsafe { &mut (*memory()?).context })
    }
}

impl Deref for Context {
    type Target = Parsed;

    #[inline(always)]
    fn deref(&self) -> &Parsed {
        &self.parsed
    }
}

/// This CPU's keys.
#[inline(always)]
pub fn keys() -> Option<&'static Keys> {
    // SAFETY: this CPU's own element, and this part of it has only cells.
    Some(unsafe { &(*memory()?).keys })
}

/// Borrows the place for a flow's key.
#[inline(always)]
pub fn flow_key() -> Option<Guard<'static, FlowKey>> {
    keys()?.flow.borrow()
}

/// This CPU's reasons. A packet that interrupts a socket program may take that one's.
#[inline(always)]
pub fn reasons() -> Option<&'static Shared<Reasons>> {
    // SAFETY: as above.
    Some(unsafe { &(*memory()?).reasons })
}

/// Copies a value between two places in maps. An assignment would call a function that allows for
/// overlaps, and takes stack.
#[inline(always)]
pub fn copy<T: Copy>(to: &mut T, from: &T) {
    // SAFETY: two references, one of which is exclusive.
    unsafe { core::ptr::copy_nonoverlapping(from, to, 1) };
}
