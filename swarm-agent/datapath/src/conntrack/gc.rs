//! Garbage collection of conntrack entries: selects the flows of removed endpoints, and those that
//! have been idle for too long.

use std::collections::{BTreeMap, BTreeSet};

use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{
    EndpointKey, FLOW_FORWARD, FlowKey, INGRESS_RETURN_VNI, INGRESS_VNI, MASQUERADE_VNI, names,
};
use swarm_abi::{Addr, conntrack::timeout::Expiry, mac};

/// Collects the flows to remove while all flows of one map are read.
#[derive(Debug)]
pub(crate) struct Collector<'a> {
    /// Endpoints that were removed.
    gone: &'a BTreeSet<EndpointKey>,
    /// Given if idle flows of this map are removed.
    expiry: Option<Expiry>,
    ended: Vec<FlowKey>,
    /// Keys of idle entries, each with the key of the flow's opposite direction.
    idle: BTreeMap<FlowKey, FlowKey>,
}

impl<'a> Collector<'a> {
    pub(crate) fn new(gone: &'a BTreeSet<EndpointKey>, expiry: Option<Expiry>) -> Self {
        Self {
            gone,
            expiry,
            ended: Vec::new(),
            idle: BTreeMap::new(),
        }
    }

    /// Takes one entry into account.
    pub(crate) fn visit_entry(&mut self, half: &FlowEntry) {
        let is_idle = |expiry: Expiry| expiry.is_expired(&half.value, half.key.proto);
        // Release 0.3.0 gave a forwarded flow a second entry, which nothing reads any more.
        if touches(self.gone, half) || half.key.vni == INGRESS_RETURN_VNI {
            self.ended.push(half.key);
        } else if self.expiry.is_some_and(is_idle) {
            self.idle.insert(half.key, half.reversed().key);
        }
    }

    /// The keys to remove. A flow with traffic in one direction is not idle. `exists` returns
    /// whether the map has an entry that is not idle for the opposite direction.
    pub(crate) fn keys<E>(
        self,
        exists: impl Fn(&FlowKey) -> Result<bool, E>,
    ) -> Result<Vec<FlowKey>, E> {
        let mut keys = self.ended;
        for (key, other) in &self.idle {
            if self.idle.contains_key(other) || !exists(other)? {
                keys.push(*key);
            }
        }
        Ok(keys)
    }
}

/// The task to which an entry of a map of established flows leads its client. `None` for the reply
/// direction, the outside and the node's own processes.
pub(crate) fn backend(map: &str, FlowEntry { key, value }: &FlowEntry) -> Option<EndpointKey> {
    let named = mac::address(value.mac).map(Addr::v4);
    let (vni, addr) = match value.vni {
        MASQUERADE_VNI => return None,
        INGRESS_RETURN_VNI => (INGRESS_VNI, named?),
        vni if map == names::NAT_FLOWS => (vni, named?),
        vni => (vni, value.dst),
    };
    (key.direction == FLOW_FORWARD).then_some(EndpointKey { vni, addr })
}

/// Whether one of the removed endpoints is the client or the backend of a flow. The result is the
/// same for both directions. The address that the client has named does not count: a connection that
/// was moved outlives its first backend.
fn touches(gone: &BTreeSet<EndpointKey>, FlowEntry { key, value }: &FlowEntry) -> bool {
    let is_gone = |vni: u32, addr: Addr| gone.contains(&EndpointKey { vni, addr });
    let elsewhere = mac::address(value.mac).map(Addr::v4);
    let (vni, translated_client) = if key.direction == FLOW_FORWARD {
        (value.vni, value.src)
    } else {
        (key.vni, key.dst)
    };
    is_gone(key.vni, key.src)
        || is_gone(vni, translated_client)
        || is_gone(value.vni, value.dst)
        || elsewhere.is_some_and(|backend| is_gone(INGRESS_VNI, backend))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use swarm_abi::maps::FlowValue;

    use super::*;

    const CLIENT: [u8; 4] = [10, 0, 1, 3];
    const VIP: [u8; 4] = [10, 0, 1, 2];
    const BACKEND: [u8; 4] = [10, 0, 1, 4];
    const OTHER: [u8; 4] = [10, 0, 1, 5];
    const OUTSIDE: [u8; 4] = [192, 0, 2, 3];

    /// From `src` to `dst`, which becomes `to`.
    fn flow(vni: u32, src: [u8; 4], dst: [u8; 4], to: (u32, [u8; 4], [u8; 4])) -> FlowEntry {
        FlowEntry {
            key: FlowKey {
                vni,
                src: Addr::v4(src),
                dst: Addr::v4(dst),
                ..FlowKey::default()
            },
            value: FlowValue {
                vni: to.0,
                src: Addr::v4(to.1),
                dst: Addr::v4(to.2),
                ..FlowValue::default()
            },
        }
    }

    fn ended(
        gone: &BTreeSet<EndpointKey>,
        now_s: Option<u32>,
        flows: &[FlowEntry],
    ) -> Vec<FlowKey> {
        let expiry = now_s.map(|now_s| Expiry {
            now_s,
            connection_s: 86_400,
        });
        let mut collector = Collector::new(gone, expiry);
        for half in flows {
            collector.visit_entry(half);
        }
        let exists = |key: &FlowKey| Ok::<_, Infallible>(flows.iter().any(|half| half.key == *key));
        let Ok(keys) = collector.keys(exists);
        keys
    }

    #[test]
    fn only_flows_of_the_endpoint_that_is_gone_end() {
        let endpoint = |vni, addr| EndpointKey {
            vni,
            addr: Addr::v4(addr),
        };
        let gone = BTreeSet::from([endpoint(4097, BACKEND), endpoint(INGRESS_VNI, BACKEND)]);
        let mut forwarded = flow(0xff_fffe, OUTSIDE, VIP, (INGRESS_RETURN_VNI, OUTSIDE, VIP));
        forwarded.value.mac = mac::of(BACKEND);
        for (name, half, expected) in [
            (
                "to the backend",
                flow(4097, CLIENT, VIP, (4097, CLIENT, BACKEND)),
                true,
            ),
            (
                "from the backend",
                flow(4097, BACKEND, VIP, (4097, BACKEND, OTHER)),
                true,
            ),
            (
                "from the backend to the outside",
                flow(4097, BACKEND, OUTSIDE, (MASQUERADE_VNI, VIP, OUTSIDE)),
                true,
            ),
            ("forwarded to the backend's node", forwarded, true),
            (
                "moved away from the backend",
                flow(4097, CLIENT, BACKEND, (4097, CLIENT, OTHER)),
                false,
            ),
            (
                "to another backend",
                flow(4097, CLIENT, VIP, (4097, CLIENT, OTHER)),
                false,
            ),
            (
                "same address, other network",
                flow(4098, CLIENT, VIP, (4098, CLIENT, BACKEND)),
                false,
            ),
        ] {
            let both = [half, half.reversed()];
            let expected = if expected {
                both.map(|half| half.key).to_vec()
            } else {
                Vec::new()
            };
            assert_eq!(ended(&gone, None, &both), expected, "{name}");
        }
    }

    #[test]
    fn a_flow_is_idle_when_neither_side_sends() {
        let there = |last: u8, seen_s: u32| {
            let mut half = flow(4097, CLIENT, VIP, (4097, CLIENT, [10, 0, 1, last]));
            half.key.proto = 17;
            half.value.seen_s = seen_s;
            half
        };
        let back = |half: FlowEntry, seen_s: u32| {
            let mut back = half.reversed();
            back.value.seen_s = seen_s;
            back
        };
        let mut both_idle = there(4, 1000);
        both_idle.key.sport_be = 1;
        let mut only_replies = there(5, 1000);
        only_replies.key.sport_be = 2;
        let flows = [
            both_idle,
            back(both_idle, 1001),
            only_replies,
            back(only_replies, 2000),
        ];
        let none = BTreeSet::new();
        let mut expected = [flows[0].key, flows[1].key];
        expected.sort_unstable();
        assert_eq!(ended(&none, Some(2000), &flows), expected);
        assert!(ended(&none, Some(1100), &flows).is_empty());
    }
}
