//! One contract for every store: the fake and the kernel's maps behave alike; and verifying against
//! the kernel.

#[path = "../../src/maps/fake.rs"]
mod fake;

use self::fake::MemoryStore;
use crate::host::{Host, VNI, flows, on_a_fresh_host, plan};
use aya::maps::{Array, HashMap, Map, MapData};
use swarm_abi::Addr;
use swarm_abi::allow_list::{AllowedKey, AllowedValue};
use swarm_abi::layout::PIN_DIRECTORY;
use swarm_abi::maps::{
    BackendKey, BackendValue, LocalAddressKey, LocalAddressValue, MAGLEV_SIZE, Meta, PeerKey,
    PeerValue, PublishedKey, PublishedValue, ServiceKey, ServiceStatsKey, ServiceValue, SourceKey,
    SourceValue, names,
};
use swarm_agent_datapath::maps::kernel::KernelMaps;
use swarm_agent_datapath::maps::store::read_all;
use swarm_agent_datapath::maps::tables::{Endpoints, Maglev, Peers, Table};
use swarm_agent_datapath::reconcile::report::DifferenceKind;
use swarm_agent_datapath::{Counters, DataPath, DesiredMaps, MapStore, Reconciler, StoreError};

/// Every map has something in it.
fn full_plan() -> DesiredMaps {
    let mut maps = plan(&[(3, 30), (4, 40)]);
    let addr = Addr::v4([10, 0, 1, 2]);
    maps.sources
        .insert(SourceKey { ifindex: 30, addr }, SourceValue { vni: 4098 });
    maps.services.insert(
        ServiceKey {
            vni: VNI,
            addr,
            ..ServiceKey::default()
        },
        ServiceValue {
            service: 9,
            backend_count: 2,
            ..ServiceValue::default()
        },
    );
    maps.backends.insert(
        BackendKey { backend: 5 },
        BackendValue {
            vni: VNI,
            addr,
            flags: 0,
        },
    );
    maps.maglev.insert(9, vec![5; MAGLEV_SIZE]);
    maps.maglev.insert(10, Vec::new());
    maps.published.insert(
        PublishedKey {
            port_be: 80_u16.to_be(),
            proto: 6,
            pad: 0,
        },
        PublishedValue {
            service: 9,
            target_port_be: 80_u16.to_be(),
            ..Default::default()
        },
    );
    for (first, prefix_len) in [([10, 0, 0, 0], 8), ([10, 1, 0, 0], 16)] {
        let subnet = AllowedKey::subnet(1, Addr::v4(first), prefix_len);
        maps.allowed.insert(subnet, AllowedValue::default());
    }
    maps.peers.insert(
        PeerKey {
            node: Addr::v4([192, 0, 2, 2]),
        },
        PeerValue::default(),
    );
    maps.local_addresses.insert(
        LocalAddressKey {
            addr: Addr::v4([192, 0, 2, 1]),
        },
        LocalAddressValue::on(2),
    );
    maps
}

fn peer_with(flags: u32) -> PeerValue {
    PeerValue {
        flags,
        ..PeerValue::default()
    }
}

/// What every store must do, starting empty.
fn contract(store: &mut impl MapStore) {
    assert_eq!(read_all(store).unwrap(), DesiredMaps::default());
    let plan = full_plan();
    let mut reconciler = Reconciler::default();
    let report = reconciler.apply(store, &plan).unwrap();
    assert_eq!(
        (report.generation, report.written, report.removed),
        (1, 14, 0)
    );
    assert_eq!(read_all(store).unwrap(), plan);
    assert_eq!(store.meta().unwrap().generation, 1);

    // Overwriting is one entry, removing what is not there is fine.
    let node = Addr::v4([192, 0, 2, 3]);
    let peer = PeerKey { node };
    store.put::<Peers>(&peer, &peer_with(1)).unwrap();
    store.put::<Peers>(&peer, &peer_with(2)).unwrap();
    assert_eq!(store.entries::<Peers>().unwrap()[&peer], peer_with(2));
    assert_eq!(store.entries::<Peers>().unwrap().len(), 2);
    store.remove::<Peers>(&peer).unwrap();
    store.remove::<Peers>(&peer).unwrap();
    assert_eq!(store.entries::<Peers>().unwrap().len(), 1);
    for map in names::FLOWS {
        assert_eq!(store.remove_flows(map, &mut |_| true).unwrap(), 0);
        assert!(flows(store, map).is_empty());
    }
    store
        .remove_service_stats(ServiceStatsKey::default())
        .unwrap();
    assert!(store.counters().unwrap().verdicts.is_empty());

    let report = reconciler.apply(store, &DesiredMaps::default()).unwrap();
    assert_eq!(
        (report.generation, report.written, report.removed),
        (2, 0, 14)
    );
    assert_eq!(read_all(store).unwrap(), DesiredMaps::default());
}

#[test]
fn memory_keeps_the_contract() {
    contract(&mut MemoryStore::default());
}

#[test]
fn the_kernel_keeps_the_contract() {
    on_a_fresh_host("contract", |host| {
        let datapath = DataPath::open(host.config.clone()).unwrap();
        contract(&mut KernelMaps::open(&host.config.bpffs).unwrap());
        datapath.destroy().unwrap();
    });
}

#[test]
fn damage_in_the_kernel_is_found_and_repaired() {
    on_a_fresh_host("verify", |host| {
        let desired = full_plan();
        let mut datapath = DataPath::open(host.config.clone()).unwrap();
        datapath.apply(&desired).unwrap();
        let other = DataPath::attach_existing(&host.config.bpffs).unwrap();
        assert_eq!(other.generation().unwrap(), 1);
        assert_eq!(datapath.verify(&desired, false).unwrap().differences, []);

        let endpoint = *desired.endpoints.keys().next().unwrap();
        table::<Endpoints>(host, "").remove(&endpoint).unwrap();
        let other_slots = Maglev::kernel_value(&vec![6; MAGLEV_SIZE]);
        let slots = table::<Maglev>(host, "").insert(&Maglev::kernel_key(&9), &other_slots, 0);
        slots.unwrap();
        let unknown_peer = PeerKey {
            node: Addr::v4([203, 0, 113, 9]),
        };
        (table::<Peers>(host, "").insert(&unknown_peer, &PeerValue::default(), 0)).unwrap();

        let found = datapath.verify(&desired, false).unwrap();
        let kinds: Vec<_> = found.differences.iter().map(|d| (d.map, d.kind)).collect();
        let expected = [
            (names::PEERS, DifferenceKind::Unexpected),
            (names::ENDPOINTS, DifferenceKind::Missing),
            (names::MAGLEV, DifferenceKind::Changed),
        ];
        assert_eq!(kinds, expected);
        let repaired = datapath.verify(&desired, true).unwrap();
        assert_eq!(repaired.differences, found.differences);
        assert_eq!(
            repaired
                .repair
                .map(|repair| (repair.written, repair.removed)),
            Some((2, 1))
        );
        assert_eq!(datapath.contents().unwrap(), desired);
        datapath.destroy().unwrap();
    });
}

fn pinned(host: &Host, name: &str) -> Map {
    let pin = host.config.bpffs.join(PIN_DIRECTORY).join(name);
    Map::from_map_data(MapData::from_pin(pin).unwrap()).unwrap()
}

/// One copy of a table, by its pin.
fn table<T: Table>(host: &Host, prefix: &str) -> HashMap<MapData, T::KernelKey, T::KernelValue> {
    let pin = pinned(host, &format!("{prefix}{}", T::NAME));
    HashMap::try_from(pin).unwrap()
}

/// The first peer in each copy of `peers`, and whether the programs read the alternate one.
fn copies(host: &Host) -> ([Option<u32>; 2], bool) {
    let first = |prefix| {
        let found = table::<Peers>(host, prefix).iter().next();
        found.map(|entry| entry.unwrap().1.flags)
    };
    let meta: Array<_, Meta> = Array::try_from(pinned(host, names::META)).unwrap();
    let is_alternate = meta.get(&0, 0).unwrap().is_alternate();
    (["", names::ALTERNATE].map(first), is_alternate)
}

#[test]
fn a_plan_counts_once_it_is_published_wherever_its_writer_dies() {
    on_a_fresh_host("copies", |host| {
        let datapath = DataPath::open(host.config.clone()).unwrap();
        let open = || KernelMaps::open(&host.config.bpffs).unwrap();
        let peer = PeerKey { node: Addr::NONE };
        let mut maps = open();
        maps.put::<Peers>(&peer, &peer_with(1)).unwrap();
        assert_eq!(copies(host), ([None, Some(1)], false));
        maps.publish().unwrap();
        maps.settle().unwrap();
        assert_eq!(copies(host), ([Some(1); 2], false));

        // Before the flip.
        maps.put::<Peers>(&peer, &peer_with(2)).unwrap();
        drop(maps);
        assert_eq!(open().entries::<Peers>().unwrap()[&peer], peer_with(1));
        open().settle().unwrap();
        assert_eq!(copies(host), ([Some(1); 2], false));

        // After it.
        open().put::<Peers>(&peer, &peer_with(3)).unwrap();
        let mut meta: Array<_, Meta> = Array::try_from(pinned(host, names::META)).unwrap();
        let before = meta.get(&0, 0).unwrap();
        let flips = before.flips + 1;
        meta.set(0, &Meta { flips, ..before }, 0).unwrap();
        assert_eq!(open().entries::<Peers>().unwrap()[&peer], peer_with(3));
        open().settle().unwrap();
        assert_eq!(copies(host), ([Some(3); 2], false));
        datapath.destroy().unwrap();
    });
}
