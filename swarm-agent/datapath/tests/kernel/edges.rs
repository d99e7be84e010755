//! Reading and freeing the entries of the traffic matrix. The test counts in the programs' place.

use std::collections::BTreeMap;

use aya::maps::{HashMap, Map, MapData, PerCpuHashMap};
use swarm_abi::layout::PIN_DIRECTORY;
use swarm_abi::maps::{
    EdgeCounts, EdgeDropKey, EdgeDrops, EdgeKey, EdgeQuota, EdgeQuotaKey, names,
};
use swarm_agent_core::datapath::{EdgeReading, IdleEdges, edge_quotas};
use swarm_agent_datapath::DataPath;

use crate::host::{Host, on_a_fresh_host};

fn pinned(host: &Host, name: &str) -> Map {
    let path = host.config.bpffs.join(PIN_DIRECTORY).join(name);
    Map::from_map_data(MapData::from_pin(path).unwrap()).unwrap()
}

/// Gives an entry this value on every CPU, and returns their number.
fn count<K: aya::Pod, V: aya::Pod>(host: &Host, name: &str, key: K, value: V) -> u64 {
    let cpus = aya::util::nr_cpus().unwrap();
    let mut map = PerCpuHashMap::<_, K, V>::try_from(pinned(host, name)).unwrap();
    let values = vec![value; cpus.get() as usize].try_into().unwrap();
    map.insert(&key, values, 0).unwrap();
    cpus.get().into()
}

#[test]
fn a_removed_edge_returns_its_last_counts_and_frees_its_quotas() {
    on_a_fresh_host("edges", |host| {
        let mut datapath = DataPath::open(host.config.clone()).unwrap();
        let [edge, kept] = [20, 21].map(|source| EdgeKey {
            source,
            ..EdgeKey::default()
        });
        let counts = |sent_bytes| EdgeCounts {
            sent_bytes,
            ..EdgeCounts::ZERO
        };
        let dropped = EdgeDropKey { edge, reason: 1 };
        let cpus = count(host, names::EDGES, edge, counts(7));
        count(host, names::EDGES, kept, counts(9));
        count(host, names::EDGE_DROPS, dropped, EdgeDrops { packets: 1 });
        let mut quotas: HashMap<_, EdgeQuotaKey, EdgeQuota> =
            HashMap::try_from(pinned(host, names::EDGE_QUOTAS)).unwrap();
        for (key, quota) in edge_quotas(&[edge, kept]) {
            quotas.insert(&key, &quota, 0).unwrap();
        }

        let idle = IdleEdges {
            edges: vec![edge],
            drops: vec![dropped],
        };
        let mut removed = EdgeReading::default();
        datapath.remove_edges(&idle, &mut removed).unwrap();
        assert_eq!(removed.edges, BTreeMap::from([(edge, counts(7 * cpus))]));
        assert_eq!(removed.drops, BTreeMap::from([(dropped, cpus)]));
        let left = EdgeReading {
            edges: BTreeMap::from([(kept, counts(9 * cpus))]),
            ..EdgeReading::default()
        };
        assert_eq!(datapath.edges().unwrap(), left);
        let quotas: BTreeMap<_, _> = quotas.iter().map(Result::unwrap).collect();
        assert_eq!(quotas, edge_quotas(&[kept]));
        datapath.destroy().unwrap();
    });
}
