//! How the first fragments of packets were translated, for their later fragments, which have no
//! ports.

use aya_ebpf::btf_maps::LruHashMap;
use aya_ebpf::macros::btf_map;

use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{FlowKey, FlowValue, INGRESS_FORWARD_VNI, capacity};

use super::ct_scratch::{Scratch, scratch};
use super::{now_s, table};
use crate::global::global;
use crate::maps;
use crate::packet::Parsed;

/// The agent does not use this map.
#[btf_map(name = "fragments")]
static FRAGMENTS: Fragments = Fragments::new();
pub type Fragments = LruHashMap<FlowKey, FlowValue, { capacity::FRAGMENTS }>;

/// Stores the translation of a packet's first fragment. `kind` is that of the flow
/// (`Kind::NUMBER`).
#[global(store_first_fragment)]
pub fn store_first(parsed: &Parsed, kind: u32) {
    let Ok(scratch) = scratch() else {
        return;
    };
    let FlowEntry { key, value } = &scratch.this;
    parsed.write_fragment_key(&mut scratch.other.key, key.vni);
    crate::scratch::copy(&mut scratch.other.value, value);
    scratch.other.value.state = translated_by(kind, key.direction);
    scratch.other.value.seen_s = now_s();
    // A full map evicts.
    let _full = maps::insert_lru(&FRAGMENTS, &scratch.other.key, &scratch.other.value, 0);
}

/// [`FlowValue::state`] of the translation of a first fragment.
#[inline(always)]
fn translated_by(kind: u32, direction: u8) -> u8 {
    kind as u8 * 2 + direction
}

/// Looks up the translation of the first fragment by the key in `scratch.this`. Senders use the
/// same identification again after 65,536 packets, so it is valid as long as Linux waits for
/// fragments (`net.ipv4.ipfrag_time`).
#[inline(always)]
pub fn find_first(scratch: &mut Scratch, kind: u32, direction: u8) -> bool {
    const TIMEOUT_S: u32 = 30;
    let is_there = table::read_fragment(&FRAGMENTS, &mut scratch.this).is_some();
    let value = &scratch.this.value;
    is_there
        && value.state == translated_by(kind, direction)
        && now_s().saturating_sub(value.seen_s) <= TIMEOUT_S
}

/// The node's own stack gets this first fragment from outside, and the later ones must follow it.
/// Those of an earlier packet with the same identification may have gone elsewhere.
#[inline(never)]
pub fn forget(parsed: &Parsed) {
    if let Ok(scratch) = scratch() {
        parsed.write_fragment_key(&mut scratch.other.key, INGRESS_FORWARD_VNI);
        let _none = FRAGMENTS.remove(&scratch.other.key);
    }
}
