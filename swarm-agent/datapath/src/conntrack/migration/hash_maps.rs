//! Reads the flows of a release up to 0.4.0, which are in six hash maps.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;

use aya::maps::{MapInfo, MapType};
use swarm_abi::conntrack::table::Kind;
use swarm_abi::flow::{self, FlowEntry};
use swarm_abi::layout::FLOW_PIN_DIRECTORY;
use swarm_abi::maps::{
    FLOW_CONTINUED, FLOW_FORWARD, FLOW_REPLIED, Flow, FlowKey, FlowValue, INGRESS_RETURN_VNI, names,
};

use crate::bpf::syscall;

/// The old maps, with their names.
#[derive(Debug)]
pub(super) struct HashMaps(Vec<(&'static str, OwnedFd)>);

impl HashMaps {
    /// `None` unless such maps are pinned.
    pub(super) fn find(bpffs: &Path) -> Option<Self> {
        let open = |name| {
            let pin = bpffs.join(FLOW_PIN_DIRECTORY).join(name);
            let kind = MapInfo::from_pin(&pin).ok()?.map_type().ok()?;
            (kind != MapType::Array).then_some((name, syscall::open_pinned(&pin).ok()?))
        };
        let maps: Vec<_> = names::FLOWS.into_iter().filter_map(open).collect();
        (!maps.is_empty()).then_some(Self(maps))
    }

    pub(super) fn for_all(&self, mut visit: impl FnMut(&Flow) -> io::Result<()>) -> io::Result<()> {
        // A flow that is established between two reads is in the second one.
        for (name, map) in self.0.iter().rev() {
            let mut entries = HashMap::new();
            syscall::for_each_entry(map.as_fd(), |key, value| {
                entries.insert(key, value);
            })?;
            let Some((kind, is_established)) = Kind::of_name(name) else {
                continue;
            };
            let mut flows = entries
                .keys()
                .filter_map(|key| record(kind, is_established, key, &entries));
            flows.try_for_each(|flow| visit(&flow))?;
        }
        Ok(())
    }
}

/// The record for an entry of an old map. `None` unless that is the initiator's direction of a flow.
fn record(
    kind: Kind,
    is_established: bool,
    key: &FlowKey,
    map: &HashMap<FlowKey, FlowValue>,
) -> Option<Flow> {
    // Release 0.3.0 gave a forwarded flow a second entry, in this network.
    let value = map
        .get(key)
        .filter(|_| key.direction == FLOW_FORWARD && key.vni != INGRESS_RETURN_VNI)?;
    let mut flow = Flow::default();
    flow.begin(kind, key);
    (flow.state, flow.acked, flow.seen_s) = (value.state, value.acked, value.seen_s);
    flow.backend_be = value.backend_be();
    if value.is_forwarded() {
        // Such an entry had the replies' acknowledgement in the third word of `node`.
        flow.reply_acked = value.node.words_be[2];
        flow.outer_sport_be = flow::outer_sport_be(key.tuple().hash());
    } else {
        let reply_key = FlowEntry {
            key: *key,
            value: *value,
        }
        .reversed()
        .key;
        let reply = map
            .get(&reply_key)
            .or_else(|| is_established.then_some(value))?;
        flow.translate(value);
        // The initiator's entry learnt of a reply with the initiator's next packet.
        flow.state |= reply.state
            | if value.state & FLOW_REPLIED == 0 {
                0
            } else {
                FLOW_CONTINUED
            };
        (flow.reply_acked, flow.seen_s) = (reply.acked, value.seen_s.max(reply.seen_s));
    }
    if is_established {
        flow.state |= FLOW_CONTINUED;
        flow.flags |= Flow::ESTABLISHED;
    }
    Some(flow)
}
