//! Access to the pinned maps in the kernel, for the agent and for commands that run beside it.

use std::collections::BTreeMap;
use std::os::fd::AsFd as _;
use std::path::Path;

use aya::Pod;
use aya::maps::{HashMap, Map, MapData, MapError, PerCpuArray, PerCpuHashMap};
use swarm_abi::conntrack::table::Kind;
use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{
    Counter, DropCount, EjectionKey, Ejections, Evictions, Mark, Meta, QuotaKey, QuotaUsage,
    ServiceStats, ServiceStatsKey, SocketLbRecord, VerdictCount, VerdictKey, names,
};
use swarm_abi::verdict::{DropReason, Program, Verdict, counter_index};
use swarm_agent_core::datapath::Answers;

use crate::bpf::{bpffs, syscall};
use crate::error::{StoreError, failed, io_failed};
use crate::maps::copies::Copies;
use crate::maps::counters::Counters;
use crate::maps::flow_table::{FlowTable, OpenTable};
use crate::maps::store::MapStore;
use crate::maps::tables::Table;

/// All maps of one host.
#[derive(Debug)]
pub struct KernelMaps {
    maps: BTreeMap<&'static str, Map>,
    tables: Copies,
    flows: FlowTable,
}

impl KernelMaps {
    /// Opens every map of a host, pinned below `bpffs`.
    pub fn open(bpffs: &Path) -> Result<Self, StoreError> {
        let open = |name| Ok((name, as_hash(Self::open_one(bpffs, name)?)));
        let maps = names::ALL.into_iter().map(open).collect::<Result<_, _>>()?;
        let tables = Copies::open(bpffs)?;
        let flows = FlowTable::pinned(bpffs).map_err(io_failed(names::FLOW_RECORDS, "open"))?;
        Ok(Self {
            maps,
            tables,
            flows,
        })
    }

    /// Waits until the pinned tables have the last plan that was published.
    pub fn settle(&mut self) -> Result<(), StoreError> {
        self.tables.settle()
    }

    /// Sets or clears [`Meta::CONVERTING`], and waits until all programs see that.
    pub(crate) fn set_converting(&mut self, is_converting: bool) -> Result<(), StoreError> {
        self.tables.set_flag(Meta::CONVERTING, is_converting)
    }

    /// Makes [`Meta::INGRESS_ADDRESS`] follow a plan.
    pub(crate) fn note_ingress_address(&mut self, is_planned: bool) -> Result<(), StoreError> {
        if (self.meta()?.flags & Meta::INGRESS_ADDRESS != 0) == is_planned {
            return Ok(());
        }
        self.tables.set_flag(Meta::INGRESS_ADDRESS, is_planned)
    }

    /// Waits until every program has returned that runs now.
    pub(crate) fn wait_for_programs(&self) -> Result<(), StoreError> {
        let waited = syscall::wait_for_programs(self.hash_data(names::QUOTAS)?.fd().as_fd());
        waited.map_err(io_failed(names::QUOTAS, "wait for the readers of"))
    }

    /// The flow table.
    pub(crate) fn flows(&self) -> Result<OpenTable<'_>, StoreError> {
        self.flows
            .open()
            .map_err(io_failed(names::FLOW_SETS, "map"))
    }

    /// Opens a single map.
    pub(crate) fn open_one(bpffs: &Path, name: &'static str) -> Result<Map, StoreError> {
        let data = MapData::from_pin(bpffs::pin_of(bpffs, name));
        data.and_then(Map::from_map_data)
            .map_err(failed(name, "open"))
    }

    pub(super) fn map(&self, name: &'static str) -> Result<&Map, StoreError> {
        self.maps.get(name).ok_or_else(|| missing(name))
    }

    pub(crate) fn map_mut(&mut self, name: &'static str) -> Result<&mut Map, StoreError> {
        self.maps.get_mut(name).ok_or_else(|| missing(name))
    }

    pub(crate) fn hash_mut<K: Pod, V: Pod>(
        &mut self,
        name: &'static str,
    ) -> Result<HashMap<&mut MapData, K, V>, StoreError> {
        HashMap::try_from(self.map_mut(name)?).map_err(failed(name, "open"))
    }

    /// A hash map for calls that aya does not offer.
    fn hash_data(&self, name: &'static str) -> Result<&MapData, StoreError> {
        let (Map::HashMap(data) | Map::LruHashMap(data)) = self.map(name)? else {
            return Err(missing(name));
        };
        Ok(data)
    }

    /// The records in [`names::TCP_SOCKETS`] or [`names::UDP_SOCKETS`], each with its key.
    pub(crate) fn sockets(
        &self,
        name: &'static str,
    ) -> Result<Vec<(u64, SocketLbRecord)>, StoreError> {
        let mut all = Vec::new();
        let map = self.hash_data(name)?.fd().as_fd();
        let read = syscall::for_each_entry(map, |cookie, record| all.push((cookie, record)));
        read.map_err(|error| failed(name, "read")(MapError::IoError(error)))?;
        Ok(all)
    }

    /// The packets that policies have judged.
    pub(crate) fn policy_verdicts(&self) -> Result<Vec<(VerdictKey, u64)>, StoreError> {
        let (name, mut all) = (names::POLICY_VERDICTS, Vec::new());
        let add = |key, count: VerdictCount| all.push((key, count.packets));
        let read = syscall::for_each_entry(self.hash_data(name)?.fd().as_fd(), add);
        read.map_err(|error| failed(name, "read")(MapError::IoError(error)))?;
        Ok(all)
    }

    /// The entries of [`names::DNS_ANSWERS`].
    pub(crate) fn answers(&self) -> Result<Answers, StoreError> {
        let read = syscall::entries(self.hash_data(names::DNS_ANSWERS)?.fd().as_fd());
        let entries = read.map_err(io_failed(names::DNS_ANSWERS, "read"))?;
        Ok(entries.into_iter().collect())
    }

    /// The backends that this node has ejected.
    pub(crate) fn ejections(&self) -> Result<Vec<(EjectionKey, Mark)>, StoreError> {
        let (name, mut all) = (names::EJECTIONS, Vec::new());
        let read = syscall::entries::<EjectionKey, Ejections>(self.hash_data(name)?.fd().as_fd());
        for (key, marks) in read.map_err(|error| failed(name, "read")(MapError::IoError(error)))? {
            all.extend((marks.ejected(syscall::monotonic_ms())).map(|mark| (key, *mark)));
        }
        Ok(all)
    }

    /// Removes records of TCP sockets; a missing one is fine.
    pub(crate) fn remove_sockets(&self, cookies: &[u64]) -> Result<(), StoreError> {
        let name = names::TCP_SOCKETS;
        let removed = syscall::remove_entries(self.hash_data(name)?.fd().as_fd(), cookies);
        removed.map_err(|error| failed(name, "remove from")(MapError::IoError(error)))?;
        Ok(())
    }

    /// The capacity of a hash map.
    pub(crate) fn max_entries(&self, name: &'static str) -> Result<usize, StoreError> {
        let info = self.hash_data(name)?.info();
        let info = info.map_err(failed(name, "inspect"))?;
        Ok(info.max_entries() as usize)
    }

    /// How many flows a part of the table has, and how many it has evicted so far, if it evicts.
    pub(crate) fn flow_counts(
        &self,
        name: &'static str,
    ) -> Result<(usize, Option<u64>), StoreError> {
        let (kind, is_established) = part(name)?;
        let evictions = self
            .per_cpu::<Evictions>(names::EVICTIONS)?
            .get(&(kind as u32), 0);
        let evictions = evictions.map_err(failed(names::EVICTIONS, "read"))?;
        let evicted = (!is_established).then(|| evictions.iter().map(|it| it.flows).sum());
        Ok((self.flows()?.count(kind, is_established), evicted))
    }

    pub(super) fn per_cpu<V: Pod>(
        &self,
        name: &'static str,
    ) -> Result<PerCpuArray<&MapData, V>, StoreError> {
        PerCpuArray::try_from(self.map(name)?).map_err(failed(name, "open"))
    }

    fn verdicts(&self) -> Result<BTreeMap<(Program, Verdict), Counter>, StoreError> {
        let map = self.per_cpu::<Counter>(names::COUNTERS)?;
        let mut verdicts = BTreeMap::new();
        for program in Program::ALL {
            for verdict in Verdict::ALL {
                let index = counter_index(*program, *verdict);
                let per_cpu = map
                    .get(&index, 0)
                    .map_err(failed(names::COUNTERS, "read"))?;
                let packets = per_cpu.iter().map(|counter| counter.packets).sum();
                let bytes = per_cpu.iter().map(|counter| counter.bytes).sum();
                if packets > 0 {
                    verdicts.insert((*program, *verdict), Counter { packets, bytes });
                }
            }
        }
        Ok(verdicts)
    }

    pub(crate) fn drops(&self) -> Result<BTreeMap<DropReason, DropCount>, StoreError> {
        let map = self.per_cpu::<DropCount>(names::DROPS)?;
        let mut drops = BTreeMap::new();
        for reason in DropReason::ALL {
            let per_cpu = map
                .get(&reason.index(), 0)
                .map_err(failed(names::DROPS, "read"))?;
            let packets = per_cpu.iter().map(|count| count.packets).sum();
            let last = per_cpu.iter().map(|count| count.last).max();
            if packets > 0
                && let Some(last) = last
            {
                drops.insert(*reason, DropCount { packets, last });
            }
        }
        Ok(drops)
    }

    fn services(&self) -> Result<BTreeMap<ServiceStatsKey, ServiceStats>, StoreError> {
        let name = names::SERVICE_STATS;
        let map: PerCpuHashMap<_, ServiceStatsKey, ServiceStats> =
            PerCpuHashMap::try_from(self.map(name)?).map_err(failed(name, "open"))?;
        let mut services = BTreeMap::new();
        for entry in &map {
            let (key, per_cpu) = entry.map_err(failed(name, "read"))?;
            services.insert(
                key,
                per_cpu.iter().fold(ServiceStats::ZERO, ServiceStats::plus),
            );
        }
        Ok(services)
    }
}

impl MapStore for KernelMaps {
    fn entries<T: Table>(&self) -> Result<BTreeMap<T::Key, T::Value>, StoreError> {
        self.tables.entries::<T>()
    }

    fn put<T: Table>(&mut self, key: &T::Key, value: &T::Value) -> Result<(), StoreError> {
        self.tables.write::<T>(key, Some(value))
    }

    fn remove<T: Table>(&mut self, key: &T::Key) -> Result<(), StoreError> {
        self.tables.write::<T>(key, None)
    }

    fn meta(&self) -> Result<Meta, StoreError> {
        self.tables.meta()
    }

    fn publish(&mut self) -> Result<u64, StoreError> {
        self.tables.publish()
    }

    fn capacity<T: Table>(&self) -> Result<usize, StoreError> {
        self.max_entries(T::NAME)
    }

    fn for_each_flow(
        &self,
        name: &'static str,
        visit: &mut dyn FnMut(FlowEntry),
    ) -> Result<(), StoreError> {
        let (kind, is_established) = part(name)?;
        let read = self
            .flows()?
            .for_each(kind, is_established, |flow| visit(flow.forward()));
        read.map_err(io_failed(name, "read"))
    }

    fn remove_flows(
        &mut self,
        name: &'static str,
        has_ended: &mut dyn FnMut(&FlowEntry) -> bool,
    ) -> Result<usize, StoreError> {
        let ((kind, is_established), table) = (part(name)?, self.flows()?);
        let removed = table.remove_ended(kind, is_established, |flow| has_ended(&flow.forward()));
        removed.map_err(io_failed(name, "remove from"))
    }

    fn flow_capacity(&self, name: &'static str) -> Result<usize, StoreError> {
        let ((kind, is_established), layout) = (part(name)?, self.flows.layout());
        Ok(if is_established {
            layout.established(kind)
        } else {
            layout.slots(kind)
        })
    }

    fn set_quota_usage(
        &mut self,
        per_client: &BTreeMap<QuotaKey, QuotaUsage>,
    ) -> Result<(), StoreError> {
        let name = names::QUOTAS;
        let mut map = self.hash_mut::<QuotaKey, QuotaUsage>(name)?;
        let known: Vec<QuotaKey> = map.keys().filter_map(Result::ok).collect();
        for key in known.iter().filter(|key| !per_client.contains_key(key)) {
            if key.kind == QuotaKey::HALF_OPEN && halve(&mut map, key)? {
                continue;
            }
            match map.remove(key) {
                Ok(()) | Err(MapError::KeyNotFound) => {}
                Err(error) => return Err(failed(name, "remove from")(error)),
            }
        }
        for (key, share) in per_client {
            map.insert(key, share, 0).map_err(failed(name, "write"))?;
        }
        Ok(())
    }

    fn counters(&self) -> Result<Counters, StoreError> {
        Ok(Counters {
            verdicts: self.verdicts()?,
            drops: self.drops()?,
            services: self.services()?,
        })
    }

    fn remove_service_stats(&mut self, key: ServiceStatsKey) -> Result<(), StoreError> {
        let name = names::SERVICE_STATS;
        let mut map: PerCpuHashMap<_, ServiceStatsKey, ServiceStats> =
            PerCpuHashMap::try_from(self.map_mut(name)?).map_err(failed(name, "open"))?;
        absent_is_fine(map.remove(&key)).map_err(failed(name, "remove from"))
    }
}

fn part(name: &'static str) -> Result<(Kind, bool), StoreError> {
    Kind::of_name(name).ok_or_else(|| missing(name))
}

/// A longest-prefix map as a hash map: reading, writing and removing whole entries is the same
/// system call for both.
pub(super) fn as_hash(map: Map) -> Map {
    if let Map::LpmTrie(data) = map {
        Map::HashMap(data)
    } else {
        map
    }
}

pub(super) fn absent_is_fine(removed: Result<(), MapError>) -> Result<(), MapError> {
    match removed {
        Err(MapError::SyscallError(error))
            if error.io_error.kind() == std::io::ErrorKind::NotFound =>
        {
            Ok(())
        }
        Err(MapError::KeyNotFound) => Ok(()),
        other => other,
    }
}

pub(super) fn missing(map: &'static str) -> StoreError {
    StoreError {
        map,
        action: "find",
        source: MapError::ElementNotFound,
    }
}

/// Halves the count of a client's incomplete handshakes: servers keep them for up to a minute,
/// which is longer than the time between two calls. Returns `false` if none are left.
fn halve(
    map: &mut HashMap<&mut MapData, QuotaKey, QuotaUsage>,
    key: &QuotaKey,
) -> Result<bool, StoreError> {
    let flows = map.get(key, 0).map_or(0, |share| share.flows / 2);
    if flows > 0 {
        map.insert(key, &QuotaUsage { flows }, 0)
            .map_err(failed(names::QUOTAS, "write"))?;
    }
    Ok(flows > 0)
}
