//! Per-CPU scratch maps: arguments and results that do not fit the stack of 512 bytes, or that a
//! global BPF function cannot take, because its parameters are only numbers and the context.
//!
//! Each map is defined beside its type. None is pinned or read by the agent, and nothing in one is
//! valid after the program has returned. Packet programs of one CPU do not interrupt each other, so
//! no locks are needed. A packet can interrupt a socket program, which therefore uses no scratch
//! map except `trace_reasons`, where it can only lose an explanation.
//!
//! | map | filled by | valid until |
//! |---|---|---|
//! | `parsed` | `Parsed::keep`; translations update it | the program returns |
//! | `sender` | `maps::interface` | the next call of that function |
//! | `ct_scratch` | lookups and creation in `conntrack` | see `conntrack::Scratch` for each field |
//! | `fib_params` | `route::fib::prepare`, then the kernel | the next FIB lookup |
//! | `egress_route` | `route::source`, `send`, `with_macs` | the next of these calls |
//! | `flow_arrived` | `flow_cache::forward` | the program returns |
//! | `flow_notes` | the slow path, after a miss in the flow cache | the program returns |
//! | `skb_copy` | `policy::check_csum_offload` | that function returns |
//! | `saved_head` | `Packet::clear_csum_offload` | that function returns |
//! | `trace_tuples` | `trace::save_tuple`, only while tracing | the packet is reported |
//! | `trace_reasons` | `Reason::note`, only with `--explain` | the packet is reported |
//!
//! The other per-CPU maps are caches and counters, which outlive a packet.

use aya_ebpf::btf_maps::PerCpuArray;

/// This CPU's element of a scratch map. The caller must not keep it beyond the time in the table.
#[inline(always)]
#[expect(
    clippy::mut_from_ref,
    reason = "the element is the kernel's memory, not the map handle's"
)]
pub fn get<T: 'static>(map: &'static PerCpuArray<T, 1>) -> Option<&'static mut T> {
    // SAFETY: this CPU's own element, which lives as long as the map.
    map.get_ptr_mut(0).map(|element| unsafe { &mut *element })
}
