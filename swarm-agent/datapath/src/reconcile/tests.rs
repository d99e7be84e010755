//! Reconciles the fake maps, also failing ones. `tests/kernel` runs a contract over the kernel's
//! maps as well.

use swarm_abi::Addr;
use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{
    BackendKey, BackendValue, EndpointValue, FLOW_CONTINUED, FLOW_FIN_FORWARD, FLOW_FIN_REPLY,
    FLOW_REPLIED, FLOW_RST, FlowKey, FlowValue, InterfaceKey, InterfaceValue, MAGLEV_SIZE, PeerKey,
    PeerValue, ServiceKey, ServiceStats, ServiceStatsKey, ServiceValue, names,
};

use super::*;
use crate::maps::failing::FailingStore;
use crate::maps::fake::{Change, MemoryStore};

const VNI: u32 = 4097;

fn addr(last: u8) -> Addr {
    Addr::v4([10, 0, 1, last])
}

/// A network with one service (10.0.1.2) and backends on the given last octets.
fn plan(backends: &[u8]) -> DesiredMaps {
    let mut maps = DesiredMaps::default();
    maps.peers.insert(
        PeerKey {
            node: Addr::v4([192, 0, 2, 2]),
        },
        PeerValue::default(),
    );
    for last in backends {
        let ifindex = 100 + u32::from(*last);
        maps.interfaces.insert(
            InterfaceKey::v4(ifindex),
            InterfaceValue {
                vni: VNI,
                addr: addr(*last),
                ..InterfaceValue::default()
            },
        );
        maps.endpoints.insert(
            EndpointKey {
                vni: VNI,
                addr: addr(*last),
            },
            EndpointValue {
                ifindex,
                ..EndpointValue::default()
            },
        );
        maps.backends.insert(
            BackendKey {
                backend: u32::from(*last),
            },
            BackendValue {
                vni: VNI,
                addr: addr(*last),
                flags: 0,
            },
        );
    }
    if let Some(first) = backends.first() {
        maps.maglev.insert(9, vec![u32::from(*first); MAGLEV_SIZE]);
        let key = ServiceKey {
            vni: VNI,
            addr: addr(2),
            ..ServiceKey::default()
        };
        let value = ServiceValue {
            service: 9,
            backend_count: 1,
            ..ServiceValue::default()
        };
        maps.services.insert(key, value);
    }
    maps
}

#[test]
fn a_plan_is_published_once_after_all_of_its_changes() {
    let mut store = MemoryStore::default();
    let mut reconciler = Reconciler::default();
    reconciler.apply(&mut store, &plan(&[3])).unwrap();
    store.changes.clear();
    let report = reconciler.apply(&mut store, &plan(&[4])).unwrap();
    let published = store.changes.iter().position(|it| *it == Change::Publish);
    assert_eq!(published, Some(store.changes.len() - 1));
    // Written: interface, endpoint, backend, table. Removed: interface, endpoint, backend.
    assert_eq!(
        (report.generation, report.written, report.removed),
        (2, 4, 3)
    );
}

#[test]
fn an_update_looks_only_at_touched_keys_and_raises_the_generation_only_for_a_change() {
    let mut store = MemoryStore::default();
    let mut reconciler = Reconciler::default();
    reconciler.apply(&mut store, &plan(&[3])).unwrap();
    let mut draining = plan(&[3, 4]);
    for endpoint in draining.endpoints.values_mut() {
        endpoint.flags = ENDPOINT_DRAINING;
    }
    let touched = DesiredMaps {
        endpoints: draining.endpoints.clone(),
        ..DesiredMaps::default()
    };
    for (desired, expected) in [
        (&draining, (2, 2, 0, true)),
        (&draining, (2, 0, 0, true)),
        (&plan(&[3]), (3, 1, 1, false)),
    ] {
        let done = reconciler.update(&mut store, desired, Some(&touched));
        let (done, has_draining) = (done.unwrap(), reconciler.has_draining());
        let found = (done.generation, done.written, done.removed, has_draining);
        assert_eq!(found, expected);
    }
    assert_eq!(store.maps, plan(&[3]));
}

#[test]
fn an_update_looks_at_everything_after_a_full_map_a_repair_or_a_failure() {
    let (wanted, nothing) = (plan(&[3, 4]), DesiredMaps::default());
    let mut store = MemoryStore {
        capacity: Some(1),
        ..MemoryStore::default()
    };
    let mut reconciler = Reconciler::default();
    let completes = |reconciler: &mut Reconciler, store: &mut MemoryStore| {
        assert_ne!(store.maps, wanted);
        reconciler.update(store, &wanted, Some(&nothing)).unwrap();
        assert_eq!(store.maps, wanted);
    };
    reconciler.apply(&mut store, &wanted).unwrap();
    store.capacity = None;
    completes(&mut reconciler, &mut store);

    reconciler.verify(&mut store, &plan(&[5]), true).unwrap();
    completes(&mut reconciler, &mut store);

    reconciler.apply(&mut store, &plan(&[3])).unwrap();
    let mut failing = FailingStore::after(store, 1);
    reconciler.apply(&mut failing, &wanted).unwrap_err();
    completes(&mut reconciler, &mut failing.inner);
}

const NO_EXPIRY: Expiry = Expiry {
    now_s: 0,
    connection_s: 86_400,
    is_crowded: false,
};

/// A connection from 10.0.1.9 to the service.
fn flow(backend: u8) -> FlowEntry {
    FlowEntry {
        key: FlowKey {
            vni: VNI,
            src: addr(9),
            dst: addr(2),
            sport_be: backend.into(),
            proto: swarm_abi::hdr::ipproto::TCP,
            ..FlowKey::default()
        },
        value: FlowValue {
            vni: VNI,
            src: addr(9),
            dst: addr(backend),
            ..FlowValue::default()
        },
    }
}

#[test]
fn the_next_agent_sends_keepalives_for_a_backend_that_the_last_one_removed() {
    let mut store = MemoryStore::default();
    let mut killed = Reconciler::default();
    killed.apply(&mut store, &plan(&[3, 4, 5, 9])).unwrap();
    let mut half_closed = flow(5);
    half_closed.value.state = FLOW_FIN_FORWARD;
    store
        .flows
        .insert(names::VIP_FLOWS, vec![flow(3), flow(4), half_closed]);
    killed.apply(&mut store, &plan(&[3, 9])).unwrap();

    let mut next = Reconciler::default();
    next.apply(&mut store, &plan(&[3, 9])).unwrap();
    for sent in [2, 2, 0] {
        next.sweep_flows(&mut store, NO_EXPIRY).unwrap();
        assert_eq!(next.take_keepalives().len(), sent);
    }
    assert_eq!(store.flows[names::VIP_FLOWS], [flow(3)]);
}

#[test]
fn flows_and_statistics_end_with_their_endpoint_and_service() {
    let mut store = MemoryStore::default();
    let mut reconciler = Reconciler::default();
    reconciler.apply(&mut store, &plan(&[3, 4])).unwrap();
    for map in names::FLOWS {
        store.flows.insert(map, vec![flow(3), flow(4)]);
    }
    for (service, last) in [(9, 3), (9, 4), (10, 3)] {
        let backend_be = flow(last).value.dst.to_be32();
        let key = ServiceStatsKey {
            service,
            backend_be,
        };
        store.counters.services.insert(key, ServiceStats::ZERO);
    }

    reconciler.apply(&mut store, &plan(&[3])).unwrap();
    let swept = reconciler.sweep_flows(&mut store, NO_EXPIRY).unwrap();
    assert_eq!(swept, names::FLOWS.len());
    for (map, left) in &store.flows {
        assert_eq!(*left, [flow(3)], "{map}");
    }
    assert_eq!(store.counters.services.len(), 1);
    reconciler.apply(&mut store, &plan(&[])).unwrap();
    // A new owner of the address gets no packet of the former one's flows.
    assert!(!store.flows.values().any(Vec::is_empty));
    reconciler.apply(&mut store, &plan(&[3])).unwrap();
    assert!(store.flows.values().all(Vec::is_empty));
}

#[test]
fn closed_and_aborted_flows_expire_and_open_connections_do_not() {
    const OPEN: u8 = FLOW_REPLIED | FLOW_CONTINUED;
    let flows = [
        OPEN,
        0,
        OPEN | FLOW_RST,
        OPEN | FLOW_FIN_FORWARD | FLOW_FIN_REPLY,
    ]
    .map(|state| {
        let mut flow = flow(3);
        flow.value.state = state;
        flow
    });
    let mut store = MemoryStore::default();
    store.flows.insert(names::NAT_UNCONFIRMED, flows.to_vec());
    for (now_s, left) in [(100, 4), (150, 1), (80_000, 1)] {
        let expiry = Expiry { now_s, ..NO_EXPIRY };
        Reconciler::default()
            .sweep_flows(&mut store, expiry)
            .unwrap();
        assert_eq!(store.flows[names::NAT_UNCONFIRMED], flows[..left]);
    }
}

#[test]
fn udp_sessions_expire_earlier_only_in_a_crowded_table() {
    let mut session = flow(3);
    session.key.proto = swarm_abi::hdr::ipproto::UDP;
    for (sessions, expired) in [(5, 0), (6, 6)] {
        let (mut store, mut reconciler) = (MemoryStore::default(), Reconciler::default());
        store.capacity = Some(10);
        store
            .flows
            .insert(names::NAT_FLOWS, vec![session; sessions]);
        let sweep = |now_s| {
            reconciler
                .sweep_flows(&mut store, Expiry { now_s, ..NO_EXPIRY })
                .unwrap()
        };
        assert_eq!([110, 140].map(sweep), [0, expired]);
    }
}

#[test]
fn many_small_clients_do_not_displace_the_count_of_a_large_one() {
    let of_client = |number: u32| {
        let mut flow = flow(3);
        flow.key.src = Addr::v4(number.to_be_bytes());
        flow
    };
    let mut store = MemoryStore::default();
    let flows = (1..3_000).chain([2_000; 99]).map(of_client);
    store.flows.insert(names::PORT_FLOWS, flows.collect());
    Reconciler::default()
        .sweep_flows(&mut store, NO_EXPIRY)
        .unwrap();
    let counts = store.per_client.values().map(|usage| usage.flows);
    assert_eq!((counts.len(), counts.max()), (1_024, Some(100)));
}

#[test]
fn a_full_map_takes_what_fits_after_the_removals_and_the_others_are_complete() {
    let mut store = MemoryStore {
        capacity: Some(2),
        ..MemoryStore::default()
    };
    let mut reconciler = Reconciler::default();
    reconciler.apply(&mut store, &plan(&[3, 4])).unwrap();
    reconciler.apply(&mut store, &plan(&[4, 5])).unwrap();
    assert_eq!(store.maps, plan(&[4, 5]), "one place was free in between");

    let wanted = plan(&[4, 5, 6]);
    let report = reconciler.apply(&mut store, &wanted).unwrap();
    let pressure: Vec<_> = report
        .pressure
        .iter()
        .map(|pressure| pressure.map)
        .collect();
    assert_eq!(
        pressure,
        [names::INTERFACES, names::ENDPOINTS, names::BACKENDS]
    );
    assert_eq!(store.maps.endpoints.len(), 2);
    assert_eq!(store.maps.services, wanted.services);
    let found = reconciler.verify(&mut store, &wanted, true).unwrap();
    assert_eq!((found.differences.len(), found.foreign().count()), (3, 0));

    store.capacity = None;
    let report = reconciler.apply(&mut store, &wanted).unwrap();
    assert_eq!((report.written, report.pressure.len()), (3, 0));
    assert_eq!(store.maps, wanted);
}

#[test]
fn after_any_failure_the_next_plan_still_comes_out_right() {
    let before = plan(&[3, 4]);
    let after = plan(&[4, 5]);
    let mut failures = 0;
    for operations in 0..200 {
        let mut reconciler = Reconciler::default();
        let mut good = MemoryStore::default();
        reconciler.apply(&mut good, &before).unwrap();
        let mut failing = FailingStore::after(good, operations);
        let outcome = reconciler.apply(&mut failing, &after);
        let mut store = failing.inner;
        if let Err(error) = outcome {
            failures += 1;
            assert!(error.to_string().contains("out of memory"), "{error}");
            reconciler.apply(&mut store, &after).unwrap();
        }
        assert_eq!(store.maps, after, "after {operations} operations");
    }
    assert!(failures > 5, "{failures}");
}

#[test]
fn verify_lists_what_differs_and_repairs_it() {
    let desired = plan(&[3, 4]);
    let mut store = MemoryStore::default();
    let mut reconciler = Reconciler::default();
    reconciler.apply(&mut store, &desired).unwrap();
    let clean = reconciler.verify(&mut store, &desired, true).unwrap();
    assert_eq!(
        (clean.compared, clean.differences.len(), clean.repair),
        (9, 0, None)
    );

    store.maps.peers.clear();
    store
        .maps
        .backends
        .insert(BackendKey { backend: 77 }, BackendValue::default());
    store.maps.maglev.insert(9, vec![4; MAGLEV_SIZE]);
    let found = reconciler.verify(&mut store, &desired, false).unwrap();
    let kinds: Vec<_> = found.differences.iter().map(|d| (d.map, d.kind)).collect();
    assert_eq!(
        kinds,
        [
            (names::PEERS, DifferenceKind::Missing),
            (names::BACKENDS, DifferenceKind::Unexpected),
            (names::MAGLEV, DifferenceKind::Changed),
        ]
    );
    assert_ne!(store.maps, desired, "verifying changes nothing");
    let repaired = reconciler.verify(&mut store, &desired, true).unwrap();
    assert_eq!(
        repaired
            .repair
            .as_ref()
            .map(|repair| (repair.written, repair.removed)),
        Some((2, 1))
    );
    assert_eq!(store.maps, desired);
    assert_eq!((repaired.compared, repaired.differences.len()), (10, 3));
}
