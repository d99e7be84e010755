//! Takes over the connections of release 0.1.0. It kept all flows in one map, `conntrack`, whose
//! keys are the current ones and whose values name only the end of a packet that changes.

use std::collections::HashSet;
use std::path::Path;

use aya::maps::{HashMap, Map, MapData, MapError};
use swarm_common::Addr;
use swarm_common::flow::FlowEntry;
use swarm_common::maps::{
    BackendKey, BackendValue, EndpointKey, FLOW_FORWARD, FLOW_REPLIED, FLOW_REPLY, FlowKey,
    FlowValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, InterfaceKey, names,
};
use swarm_core::datapath::DesiredMaps;

use crate::error::{StoreError, failed};
use crate::maps::kernel::KernelMaps;
use crate::maps::store::read_all;

const CONNTRACK: &str = "conntrack";
/// Kinds of its entries.
const VIP: u8 = 1;
const PUBLISHED: u8 = 3;
const MASQUERADE: u8 = 4;

/// A value of `conntrack`.
struct Entry {
    kind: u8,
    state: u8,
    port_be: u16,
    addr: Addr,
    vni: u32,
    node: Addr,
    seen_s: u32,
}

impl From<[u32; 12]> for Entry {
    fn from([head, a0, a1, a2, a3, vni, n0, n1, n2, n3, _service, seen_s]: [u32; 12]) -> Self {
        let [kind, state, port @ ..] = head.to_ne_bytes();
        Self {
            kind,
            state,
            port_be: u16::from_ne_bytes(port),
            addr: Addr {
                words_be: [a0, a1, a2, a3],
            },
            vni,
            node: Addr {
                words_be: [n0, n1, n2, n3],
            },
            seen_s,
        }
    }
}

/// The flows of that release while its programs are replaced.
pub(crate) struct Migration {
    flows: HashMap<MapData, FlowKey, [u32; 12]>,
    plan: DesiredMaps,
    /// The current programs may have ended these since.
    copied: HashSet<FlowKey>,
}

impl Migration {
    /// Copies the open flows if `former` is a directory with that release's maps. Its programs must
    /// be replaced right afterwards.
    pub(crate) fn start(former: &Path, maps: &mut KernelMaps) -> Result<Option<Self>, StoreError> {
        if !former.join(CONNTRACK).exists() {
            return Ok(None);
        }
        let mut this = Self {
            plan: read_all(maps)?,
            flows: open(former, CONNTRACK).map_err(failed(CONNTRACK, "open"))?,
            copied: HashSet::new(),
        };
        stop_balancing(former).map_err(failed(names::BACKENDS, "clear"))?;
        this.copy_new(maps)?;
        Ok(Some(this))
    }

    /// Copies the flows that have not been copied yet. Until they are replaced, the former programs
    /// open flows for packets that other nodes forward.
    pub(crate) fn copy_new(&mut self, maps: &mut KernelMaps) -> Result<(), StoreError> {
        for found in &self.flows {
            let (key, value) = match found {
                Err(MapError::KeyNotFound) => continue, // evicted between two system calls
                found => found.map_err(failed(CONNTRACK, "read"))?,
            };
            let converted = convert(key, &value.into(), &self.plan);
            let Some((name, half)) = converted.filter(|_| self.copied.insert(key)) else {
                continue;
            };
            for half in [half.reversed(), half] {
                let written = maps.hash_mut(name)?.insert(half.key, half.value, 0);
                written.map_err(failed(name, "write"))?;
            }
        }
        Ok(())
    }
}

fn open<K: aya::Pod, V: aya::Pod>(
    former: &Path,
    name: &str,
) -> Result<HashMap<MapData, K, V>, MapError> {
    Map::from_map_data(MapData::from_pin(former.join(name))?)?.try_into()
}

/// A connection that began after the copy would be reset. Without backends the former programs drop
/// its first packet, which the client repeats.
fn stop_balancing(former: &Path) -> Result<(), MapError> {
    let mut backends = open::<BackendKey, BackendValue>(former, names::BACKENDS)?;
    let keys: Vec<BackendKey> = backends.keys().collect::<Result<_, _>>()?;
    keys.iter().try_for_each(|key| backends.remove(key))
}

/// One direction of the flow and its map. `None` if the flow has ended, or is taken from its entry
/// for the other direction.
fn convert(key: FlowKey, old: &Entry, plan: &DesiredMaps) -> Option<(&'static str, FlowEntry)> {
    let FlowKey {
        vni,
        src,
        dst,
        sport_be,
        dport_be,
        ..
    } = key;
    let mut value = FlowValue {
        vni,
        src,
        dst,
        sport_be,
        dport_be,
        ..FlowValue::default()
    };
    (value.state, value.seen_s) = (old.state | FLOW_REPLIED, old.seen_s);
    let name = translate(key.direction, old, plan, &mut value)?;
    // A ping gets a new entry with its next packet.
    (!swarm_common::conntrack::tcp_state::is_closed(old.state)
        && key.proto != swarm_common::hdr::ipproto::ICMP)
        .then_some((name, FlowEntry { key, value }))
}

/// Writes what changes in the flow's packets.
fn translate(
    direction: u8,
    old: &Entry,
    plan: &DesiredMaps,
    value: &mut FlowValue,
) -> Option<&'static str> {
    let (vni, addr) = (old.vni, old.addr);
    let backend = plan.endpoints.get(&EndpointKey { vni, addr });
    match (old.kind, direction) {
        (VIP, FLOW_FORWARD) => {
            let ifindex = backend?.ifindex;
            if value.src == addr {
                value.src = plan.interfaces.get(&InterfaceKey::v4(ifindex))?.gateway;
            }
            value.dst = addr;
            Some(names::VIP_FLOWS)
        }
        (PUBLISHED, FLOW_FORWARD) => {
            let elsewhere = backend.filter(|backend| !backend.node.is_none())?;
            (value.vni, value.node, value.mac) =
                (INGRESS_RETURN_VNI, elsewhere.node, elsewhere.mac);
            Some(names::PORT_FLOWS)
        }
        (PUBLISHED, FLOW_REPLY) => {
            (value.vni, value.src, value.sport_be) = (INGRESS_FORWARD_VNI, addr, old.port_be);
            value.node = old.node;
            Some(names::PORT_FLOWS)
        }
        (MASQUERADE, FLOW_REPLY) => {
            (value.vni, value.dst, value.dport_be) = (vni, addr, old.port_be);
            backend.and(Some(names::NAT_FLOWS))
        }
        _ => None,
    }
}
