//! Garbage collection of flows: selects those of removed endpoints, and those that
//! have been idle for too long.

use std::collections::BTreeSet;

use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{EndpointKey, INGRESS_RETURN_VNI, INGRESS_VNI, MASQUERADE_VNI, names};
use swarm_abi::{Addr, conntrack::timeout::Expiry, mac};

/// Whether a flow is removed. `gone`: the endpoints that were removed. `expiry` is given if idle flows
/// are removed as well.
pub(crate) fn has_ended(
    gone: &BTreeSet<EndpointKey>,
    expiry: Option<Expiry>,
    is_established: bool,
    flow: &FlowEntry,
) -> bool {
    let is_expired = if is_established {
        Expiry::is_expired
    } else {
        Expiry::is_unconfirmed_expired
    };
    expiry.is_some_and(|expiry| is_expired(&expiry, &flow.value, flow.key.proto))
        || (!gone.is_empty() && touches(gone, flow))
}

/// The task to which an established flow leads its client. `None` for the outside and the node's own
/// processes.
pub(crate) fn backend(map: &str, FlowEntry { value, .. }: &FlowEntry) -> Option<EndpointKey> {
    let named = mac::address(value.mac).map(Addr::v4);
    let (vni, addr) = match value.vni {
        MASQUERADE_VNI => return None,
        INGRESS_RETURN_VNI => (INGRESS_VNI, named?),
        vni if map == names::NAT_FLOWS => (vni, named?),
        vni => (vni, value.dst),
    };
    Some(EndpointKey { vni, addr })
}

/// Whether one of the removed endpoints is the client or the backend of a flow. The
/// address that the client has named does not count: a connection that
/// was moved outlives its first backend.
fn touches(gone: &BTreeSet<EndpointKey>, FlowEntry { key, value }: &FlowEntry) -> bool {
    let is_gone = |vni: u32, addr: Addr| gone.contains(&EndpointKey { vni, addr });
    let elsewhere = mac::address(value.mac).map(Addr::v4);

    is_gone(key.vni, key.src)
        || is_gone(value.vni, value.src)
        || is_gone(value.vni, value.dst)
        || elsewhere.is_some_and(|backend| is_gone(INGRESS_VNI, backend))
}

#[cfg(test)]
mod tests {

    use swarm_abi::maps::{FlowKey, FlowValue};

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
            assert_eq!(has_ended(&gone, None, true, &half), expected, "{name}");
        }
    }

    #[test]
    fn an_idle_flow_ends_only_where_flows_expire() {
        let mut idle = flow(4097, CLIENT, VIP, (4097, CLIENT, BACKEND));
        (idle.key.proto, idle.value.seen_s) = (17, 1000);
        let at = |now_s| Expiry {
            now_s,
            connection_s: 86_400,
            is_crowded: false,
        };
        let ended = [None, Some(at(1100)), Some(at(2000))]
            .map(|expiry| has_ended(&BTreeSet::new(), expiry, true, &idle));
        assert_eq!(ended, [false, false, true]);
    }
}
