//! How the first fragments of packets were translated, for their later fragments, which have no
//! ports.

use aya_ebpf::btf_maps::LruHashMap;
use aya_ebpf::macros::btf_map;

use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{FlowKey, FlowValue, INGRESS_FORWARD_VNI, capacity};

use super::Kind;
use crate::global::global;
use crate::maps;
use crate::scratch::{self, Context};
use crate::shared::SharedMap;

/// The agent does not use this map.
#[btf_map(name = "fragments")]
static FRAGMENTS: LruHashMap<FlowKey, FlowValue, { capacity::FRAGMENTS }> = LruHashMap::new();

/// Stores the translation of a packet's first fragment. `kind` is that of the flow.
#[global(store_first_fragment)]
pub fn store_first(cx: &Context, kind: Kind) {
    let Some(mut first) = scratch::keys().and_then(|keys| keys.fragment.borrow()) else {
        return;
    };
    let FlowEntry { key, value } = &cx.ct.this;
    cx.write_fragment_key(&mut first.key, key.vni);
    scratch::copy(&mut first.value, value);
    (first.value.state, first.value.seen_s) = (translated_by(kind, key.direction), cx.now_s());
    // A full map evicts.
    let _full = maps::insert_lru(&FRAGMENTS, &first.key, &first.value, 0);
}

/// [`FlowValue::state`] of the translation of a first fragment.
#[inline(always)]
fn translated_by(kind: Kind, direction: u8) -> u8 {
    kind as u8 * 2 + direction
}

/// Reads the translation of a later fragment's first one into `this`. Senders use the same
/// identification again after 65,536 packets, so it is valid as long as Linux waits for fragments
/// (`net.ipv4.ipfrag_time`).
#[global(find_first_fragment)]
pub fn find_first(cx: &mut Context, kind: Kind, vni: u32, direction: u8) -> bool {
    const TIMEOUT_S: u32 = 30;
    let Some(mut key) = scratch::flow_key() else {
        return false;
    };
    cx.write_fragment_key(&mut key, vni);
    scratch::copy(&mut cx.ct.this.key, &key);
    let (now_s, value) = (cx.now_s(), &mut cx.ct.this.value);
    maps::read(|| FRAGMENTS.shared(&*key), |first| first.copy_to(value)).is_some()
        && value.state == translated_by(kind, direction)
        && now_s.saturating_sub(value.seen_s) <= TIMEOUT_S
}

/// The node's own stack gets this first fragment from outside, and the later ones must follow it.
/// Those of an earlier packet with the same identification may have gone elsewhere.
#[global(forget_fragment)]
pub fn forget(cx: &Context) {
    if let Some(mut key) = scratch::flow_key() {
        cx.write_fragment_key(&mut key, INGRESS_FORWARD_VNI);
        let _none = FRAGMENTS.remove(&*key);
    }
}
