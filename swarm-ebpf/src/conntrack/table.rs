//! The conntrack tables: one [`Kind`] for each pair of maps, with its global BPF functions.

use core::hint::black_box;
use core::ptr;
use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::FlowValue;
use swarm_abi::verdict::DropReason;

use super::ct_scratch::scratch;
use super::fragments::Fragments;
use super::{collision, create, lookup, related};
use crate::global::global;
use crate::maps::{
    self, Established, NAT_FLOWS, NAT_UNCONFIRMED, PORT_FLOWS, PORT_UNCONFIRMED, Unconfirmed,
    VIP_FLOWS, VIP_UNCONFIRMED,
};
use crate::packet::{Packet, Parsed};

/// A kind of flow, with its maps and the functions that work on them.
///
/// The functions are global BPF functions, and work on the `Scratch`.
pub trait Kind {
    /// Index in [`names::UNCONFIRMED`](swarm_abi::maps::names::UNCONFIRMED) and in the map of
    /// LRU counters.
    const NUMBER: u32;
    /// Whether a flow keeps its client's source port unless that port is already in use.
    const KEEPS_PORT: bool;
    fn established() -> &'static Established;
    fn unconfirmed() -> &'static Unconfirmed;
    fn forward() -> bool;
    fn reply() -> bool;
    fn create(packet: Packet, tcp_flags: u8) -> bool;
    fn claim(now_s: u32) -> bool;
    fn forget();
    fn related(
        packet: Packet,
        parsed: &mut Parsed,
        vni: u32,
        direction: u8,
    ) -> Result<bool, DropReason>;
}

macro_rules! kind {
    (
        $(#[$meta:meta])* $name:ident, $number:literal, $established:ident, $unconfirmed:ident, $keeps_port:literal,
        $forward:ident, $reply:ident, $create:ident, $claim:ident, $forget:ident, $related:ident
    ) => {
        $(#[$meta])*
        pub struct $name;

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
            #[global($forward)]
            fn forward() -> bool {
                scratch().is_ok_and(lookup::track_forward::<$name>)
            }

            #[global($reply)]
            fn reply() -> bool {
                scratch().is_ok_and(lookup::track_reply::<$name>)
            }

            #[global($create)]
            fn create(packet: Packet, tcp_flags: u8) -> bool {
                // The kernel expects every argument, also one that this kind does not use.
                let packet = black_box(packet);
                scratch().is_ok_and(|scratch| create::insert::<$name>(packet, scratch, tcp_flags))
            }

            #[global($claim)]
            fn claim(now_s: u32) -> bool {
                scratch().is_ok_and(|scratch| collision::claim::<$name>(scratch, now_s))
            }

            #[global($forget)]
            fn forget() {
                if let Ok(scratch) = scratch() {
                    collision::forget::<$name>(scratch);
                }
            }

            #[global($related)]
            fn related(packet: Packet, parsed: &mut Parsed, vni: u32, direction: u8) -> Result<bool, DropReason> {
                related::find_and_rewrite::<$name>(packet, parsed, vni, direction)
            }
        }
    };
}

kind!(
    /// Flows to VIPs, and everything that the node itself sends on the ingress network.
    Vip, 0, VIP_FLOWS, VIP_UNCONFIRMED, true, vip_forward, vip_reply, vip_create,
    vip_claim, vip_forget, vip_related
);
kind!(
    /// Flows to published ports.
    Port, 1, PORT_FLOWS, PORT_UNCONFIRMED, true, port_forward, port_reply, port_create,
    port_claim, port_forget, port_related
);
kind!(
    /// Masqueraded flows: from tasks to the outside, with the node's address as source.
    Nat, 2, NAT_FLOWS, NAT_UNCONFIRMED, false, nat_forward, nat_reply, nat_create,
    nat_claim, nat_forget, nat_related
);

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
