//! The maps of the traffic matrix: the programs add to them, and the agent reads and frees entries.

use std::collections::BTreeMap;
use std::os::fd::AsFd as _;

use aya::Pod;
use aya::maps::{Map, MapData, MapError, PerCpuHashMap};
use swarm_abi::maps::{
    Counter, EdgeCounts, EdgeDropKey, EdgeDrops, EdgeKey, EdgeQuota, EdgeQuotaKey, names,
};
use swarm_agent_core::datapath::{EdgeReading, IdleEdges, edge_quotas};

use crate::bpf::syscall;
use crate::error::{StoreError, failed};
use crate::maps::kernel::{KernelMaps, absent_is_fine, missing};

impl KernelMaps {
    /// All counters of the matrix.
    pub(crate) fn edges(&self) -> Result<EdgeReading, StoreError> {
        // An edge is added before its verdicts and drops, or by the same packet, so it is read last.
        let verdicts = self.policy_verdicts()?.into_iter().collect();
        let drops = self.sums(names::EDGE_DROPS, sum_drops)?;
        let overflow = self.per_cpu::<Counter>(names::EDGE_OVERFLOW)?.get(&0, 0);
        let overflow = overflow.map_err(failed(names::EDGE_OVERFLOW, "read"))?;
        Ok(EdgeReading {
            edges: self.sums(names::EDGES, sum_counts)?,
            drops,
            verdicts,
            overflow: overflow.iter().map(|it| it.packets).sum(),
        })
    }

    /// Removes entries, and adds their final values to `removed`, also if a later step fails.
    pub(crate) fn remove_edges(
        &mut self,
        idle: &IdleEdges,
        removed: &mut EdgeReading,
    ) -> Result<(), StoreError> {
        for key in &idle.drops {
            let last = self.take(names::EDGE_DROPS, key)?;
            removed.drops.insert(*key, sum_drops(&last));
        }
        for key in &idle.edges {
            let last = self.take(names::EDGES, key)?;
            removed.edges.insert(*key, sum_counts(&last));
        }
        self.correct_quotas()
    }

    /// The name, the entries and the capacity of both maps of counters.
    pub(crate) fn edge_usage(&self) -> Result<[(&'static str, usize, usize); 2], StoreError> {
        let usage = |name, entries| {
            let info = self.per_cpu_data(name)?.info();
            let info = info.map_err(failed(name, "inspect"))?;
            Ok::<_, StoreError>((name, entries, info.max_entries() as usize))
        };
        let drops = self.keys::<EdgeDropKey, EdgeDrops>(names::EDGE_DROPS)?;
        let edges = self.keys::<EdgeKey, EdgeCounts>(names::EDGES)?;
        Ok([
            usage(names::EDGES, edges.len())?,
            usage(names::EDGE_DROPS, drops.len())?,
        ])
    }

    /// An edge that the programs add meanwhile may be missed, until the next removal.
    fn correct_quotas(&mut self) -> Result<(), StoreError> {
        let name = names::EDGE_QUOTAS;
        let quotas = edge_quotas(&self.keys::<EdgeKey, EdgeCounts>(names::EDGES)?);
        let mut map = self.hash_mut::<EdgeQuotaKey, EdgeQuota>(name)?;
        let known: Vec<EdgeQuotaKey> = map.keys().filter_map(Result::ok).collect();
        for key in known.iter().filter(|key| !quotas.contains_key(key)) {
            absent_is_fine(map.remove(key)).map_err(failed(name, "remove from"))?;
        }
        for (key, quota) in &quotas {
            map.insert(key, quota, 0).map_err(failed(name, "write"))?;
        }
        Ok(())
    }

    fn per_cpu_hash<K: Pod, V: Pod>(
        &self,
        name: &'static str,
    ) -> Result<PerCpuHashMap<&MapData, K, V>, StoreError> {
        PerCpuHashMap::try_from(self.map(name)?).map_err(failed(name, "open"))
    }

    fn per_cpu_data(&self, name: &'static str) -> Result<&MapData, StoreError> {
        let Map::PerCpuHashMap(data) = self.map(name)? else {
            return Err(missing(name));
        };
        Ok(data)
    }

    fn keys<K: Pod, V: Pod>(&self, name: &'static str) -> Result<Vec<K>, StoreError> {
        let map = self.per_cpu_hash::<K, V>(name)?;
        let keys: Result<Vec<K>, MapError> = map.keys().collect();
        keys.map_err(failed(name, "read"))
    }

    fn sums<K: Pod + Ord, V: Pod, S>(
        &self,
        name: &'static str,
        sum: fn(&[V]) -> S,
    ) -> Result<BTreeMap<K, S>, StoreError> {
        let mut sums = BTreeMap::new();
        for entry in &self.per_cpu_hash::<K, V>(name)? {
            let (key, per_cpu) = entry.map_err(failed(name, "read"))?;
            sums.insert(key, sum(&per_cpu));
        }
        Ok(sums)
    }

    fn take<K: Pod, V: Pod + Default>(
        &self,
        name: &'static str,
        key: &K,
    ) -> Result<Vec<V>, StoreError> {
        let taken = syscall::take_per_cpu(self.per_cpu_data(name)?.fd().as_fd(), key);
        taken.map_err(|error| failed(name, "remove from")(MapError::IoError(error)))
    }
}

fn sum_counts(per_cpu: &[EdgeCounts]) -> EdgeCounts {
    per_cpu.iter().fold(EdgeCounts::ZERO, EdgeCounts::plus)
}

fn sum_drops(per_cpu: &[EdgeDrops]) -> u64 {
    per_cpu.iter().map(|it| it.packets).sum()
}
