//! The conntrack tables: one [`Kind`] for each pair of maps, with its global BPF functions.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use core::ptr;
use swarm_common::flow::FlowEntry;
use swarm_common::maps::FlowValue;

use super::ct_scratch::scratch;
use super::fragments::Fragments;
use super::{create, lookup, related};
use crate::maps::{
    self, Established, NAT_FLOWS, NAT_UNCONFIRMED, PORT_FLOWS, PORT_UNCONFIRMED, Unconfirmed,
    VIP_FLOWS, VIP_UNCONFIRMED,
};
use crate::packet::Packet;

/// A kind of flow, with its maps and the functions that work on them.
///
/// The functions are global BPF functions. The verifier checks a global function once,
/// independently of its callers; inlined into every caller, they would exceed its limit. Global
/// functions can only take numbers and the context, so all other arguments are in `Scratch`.
/// `black_box` prevents the compiler from removing an argument that one of the kinds does not use:
/// the kernel expects the arguments of the declaration.
pub trait Kind {
    /// Index in [`names::UNCONFIRMED`](swarm_common::maps::names::UNCONFIRMED) and in the map of
    /// LRU counters.
    const NUMBER: u32;
    /// Whether a flow keeps its client's source port unless that port is already in use.
    const KEEPS_PORT: bool;
    fn established() -> &'static Established;
    fn unconfirmed() -> &'static Unconfirmed;
    fn forward() -> u32;
    fn reply() -> u32;
    fn create(skb: *mut __sk_buff, tcp_flags: u32) -> u32;
    fn related(skb: *mut __sk_buff, vni: u32, direction: u32) -> u32;
}

macro_rules! kind {
    (
        $(#[$meta:meta])* $name:ident, $number:literal, $established:ident, $unconfirmed:ident, $keeps_port:literal,
        $forward:ident, $reply:ident, $create:ident, $related:ident
    ) => {
        $(#[$meta])*
        pub struct $name;

        #[unsafe(no_mangle)]
        #[inline(never)]
        extern "C" fn $forward() -> u32 {
            scratch().map_or(0, |scratch| lookup::track_forward::<$name>(scratch).into())
        }

        #[unsafe(no_mangle)]
        #[inline(never)]
        extern "C" fn $reply() -> u32 {
            scratch().map_or(0, |scratch| lookup::track_reply::<$name>(scratch).into())
        }

        #[unsafe(no_mangle)]
        #[inline(never)]
        extern "C" fn $create(skb: *mut __sk_buff, tcp_flags: u32) -> u32 {
            let context = black_box(skb).cast();
            scratch().map_or(0, |scratch| create::insert::<$name>(context, scratch, tcp_flags as u8).into())
        }

        #[unsafe(no_mangle)]
        #[inline(never)]
        extern "C" fn $related(skb: *mut __sk_buff, vni: u32, direction: u32) -> u32 {
            related::find_and_rewrite::<$name>(
                Packet::new(black_box(skb)),
                black_box(vni),
                black_box(direction) as u8,
            )
        }

        impl Kind for $name {
            const NUMBER: u32 = $number;
            const KEEPS_PORT: bool = $keeps_port;
            #[inline(always)]
            fn established() -> &'static Established {
                &$established
            }
            #[inline(always)]
            fn unconfirmed() -> &'static Unconfirmed {
                &$unconfirmed
            }
            #[inline(always)]
            fn forward() -> u32 {
                $forward()
            }
            #[inline(always)]
            fn reply() -> u32 {
                $reply()
            }
            #[inline(always)]
            fn create(skb: *mut __sk_buff, tcp_flags: u32) -> u32 {
                $create(skb, tcp_flags)
            }
            #[inline(always)]
            fn related(skb: *mut __sk_buff, vni: u32, direction: u32) -> u32 {
                $related(skb, vni, direction)
            }
        }
    };
}

kind!(
    /// Flows to VIPs, and everything that the node itself sends on the ingress network.
    Vip, 0, VIP_FLOWS, VIP_UNCONFIRMED, true, vip_forward, vip_reply, vip_create, vip_related
);
kind!(
    /// Flows to published ports.
    Port, 1, PORT_FLOWS, PORT_UNCONFIRMED, true, port_forward, port_reply, port_create, port_related
);
kind!(
    /// Masqueraded flows: from tasks to the outside, with the node's address as source.
    Nat, 2, NAT_FLOWS, NAT_UNCONFIRMED, false, nat_forward, nat_reply, nat_create, nat_related
);

/// `port_create` for the XDP program, whose context is of another type. A flow to a published port
/// needs none.
#[cfg(target_arch = "bpf")]
#[unsafe(no_mangle)]
#[inline(never)]
pub(super) extern "C" fn port_create_early(tcp_flags: u32) -> u32 {
    let create = |scratch| create::insert::<Port>(ptr::null_mut(), scratch, tcp_flags as u8);
    scratch().is_ok_and(create).into()
}

macro_rules! reader {
    ($visibility:vis $name:ident, $map:ty) => {
        /// Copies the value of `entry.key` from the map into `entry.value`. The returned reference
        /// to the map's own value is only for writing `state` and `seen_s`.
        #[expect(
            clippy::mut_from_ref,
            reason = "the entry is the kernel's memory, not the map handle's"
        )]
        #[inline(always)]
        $visibility fn $name(map: &'static $map, entry: &mut FlowEntry) -> Option<&'static mut FlowValue> {
            let FlowEntry { key, value } = entry;
            // SAFETY: plain data; the element lives as long as the map, and is not the memory
            // behind `entry`. An assignment would call a function that allows for that, and takes
            // more stack.
            let copy = |element: *mut FlowValue| unsafe { ptr::copy_nonoverlapping(element, value, 1) };
            let (element, ()) = maps::read(|| map.get_ptr_mut(&*key), copy)?;
            // SAFETY: as above. Two CPUs may write `state` and `seen_s` of one flow at once; each
            // write is a single store.
            Some(unsafe { &mut *element })
        }
    };
}
reader!(pub read_established, Established);
reader!(pub read_unconfirmed, Unconfirmed);
reader!(pub read_fragment, Fragments);
