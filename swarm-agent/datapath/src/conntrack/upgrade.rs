//! Copies the flows of a release up to 0.4.0, which are in six hash maps, into the flow table.
//!
//! The old programs go on until the new ones replace them, hook by hook. So the flows are copied
//! before that, and afterwards once more, for what the old programs have changed meanwhile. Between
//! the two the new programs drop what they would reset ([`Meta::CONVERTING`]).

use std::collections::HashMap;
use std::fs;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use aya::maps::{MapInfo, MapType};
use swarm_abi::conntrack::table::Kind;
use swarm_abi::flow::{self, FlowEntry};
use swarm_abi::layout::FLOW_PIN_DIRECTORY;
#[cfg(doc)]
use swarm_abi::maps::Meta;
use swarm_abi::maps::{
    FLOW_CONTINUED, FLOW_FORWARD, FLOW_REPLIED, Flow, FlowKey, FlowValue, INGRESS_RETURN_VNI, names,
};

use crate::bpf::{bpffs, syscall};
use crate::error::{DataPathError, StoreError, io_failed};
use crate::maps::flow_table::OpenTable;

type Flows = HashMap<(u8, FlowKey), (Kind, Flow)>;

/// The old maps, and the flows that were copied from them.
#[derive(Debug)]
pub(crate) struct Conversion {
    maps: Vec<(&'static str, OwnedFd)>,
    copied: Flows,
}

impl Conversion {
    /// `None` unless such maps are pinned.
    pub(crate) fn find(bpffs: &Path) -> Option<Self> {
        let open = |name| {
            let pin = bpffs.join(FLOW_PIN_DIRECTORY).join(name);
            let kind = MapInfo::from_pin(&pin).ok()?.map_type().ok()?;
            (kind != MapType::Array).then_some((name, syscall::open_pinned(&pin).ok()?))
        };
        let maps: Vec<_> = names::FLOWS.into_iter().filter_map(open).collect();
        (!maps.is_empty()).then(|| Self {
            maps,
            copied: Flows::new(),
        })
    }

    /// Copies what has changed in the old maps since the last call.
    pub(crate) fn copy(&mut self, table: &OpenTable<'_>) -> Result<(), StoreError> {
        let flows = self.read()?;
        let missed = self
            .write(&flows, table)
            .map_err(io_failed(names::FLOW_RECORDS, "write"))?;
        if missed > 0 {
            tracing::warn!(
                missed,
                "cannot copy all flows into the new table; their connections may be reset"
            );
        }
        self.copied = flows;
        Ok(())
    }

    fn read(&self) -> Result<Flows, StoreError> {
        let mut flows = Flows::new();
        // A flow that is established between two reads is in the second one.
        for (name, map) in self.maps.iter().rev() {
            let mut entries = HashMap::new();
            let read = syscall::for_each_entry(map.as_fd(), |key, value| {
                entries.insert(key, value);
            });
            read.map_err(io_failed(name, "read"))?;
            let Some((kind, is_established)) = Kind::of_name(name) else {
                continue;
            };
            let records = entries
                .keys()
                .filter_map(|key| Some((*key, record(kind, is_established, key, &entries)?)));
            flows.extend(records.map(|(key, flow)| ((kind as u8, key), (kind, flow))));
        }
        Ok(flows)
    }

    /// Returns how many established flows have found no room.
    fn write(&self, flows: &Flows, table: &OpenTable<'_>) -> io::Result<usize> {
        // The numbers and the time change with every packet, and the next one corrects them.
        let gist = |(_, flow): &(Kind, Flow)| (flow.flags, flow.state, flow.backend_be, flow.to);
        let is_same = |key| flows.get(key).map(gist) == self.copied.get(key).map(gist);
        for (key, (kind, _)) in self.copied.iter().filter(|(key, _)| !is_same(key)) {
            table.remove(*kind, &key.1, |_| true)?;
        }
        let mut changed: Vec<_> = flows.iter().filter(|(key, _)| !is_same(key)).collect();
        changed.sort_by_key(|(_, (_, flow))| !flow.is_established());
        let mut missed = 0;
        for ((_, key), (kind, flow)) in changed {
            // A new program may have made a flow of its own from a segment of this connection.
            table.remove(*kind, key, |way| !way.is_established())?;
            let is_there = table.get(*kind, key)?.is_some() || table.insert(*kind, flow)?;
            missed += usize::from(!is_there && flow.is_established());
        }
        Ok(missed)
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

/// Unpins a table that is left from before a rollback. The earlier release has removed this one's other
/// maps since. The table's flows have ended, and could hold the source ports of live ones.
pub(crate) fn discard_stale_table(bpffs: &Path) -> Result<(), DataPathError> {
    if bpffs::pin_of(bpffs, names::META).exists() || Conversion::find(bpffs).is_none() {
        return Ok(());
    }
    let mut maps = names::FLOW_TABLE.into_iter();
    maps.try_for_each(|map| bpffs::unpin(&bpffs::pin_of(bpffs, map)))
}

/// Makes each of the six old names a further pin of the table's records. That frees the old maps.
pub(crate) fn pin_old_names(bpffs: &Path) -> Result<(), DataPathError> {
    let records = bpffs::pin_of(bpffs, names::FLOW_RECORDS);
    let inode = |pin: &Path| fs::metadata(pin).map(|it| it.ino()).ok();
    for pin in names::FLOWS.map(|name| records.with_file_name(name)) {
        if inode(&pin) != inode(&records) {
            bpffs::unpin(&pin)?;
            fs::hard_link(&records, &pin).map_err(|source| bpffs::failed("pin", &pin, source))?;
        }
    }
    Ok(())
}
