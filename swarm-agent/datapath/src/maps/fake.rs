//! A fake of the maps that keeps everything in memory and records the order of changes.
//!
//! `tests/kernel/maps.rs` includes this file, to run one contract over it and over the kernel's
//! maps. It therefore imports this crate's items only through `super`.

use std::collections::BTreeMap;
use std::io;

use aya::maps::MapError;
use nix::libc;
use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{Meta, QuotaKey, QuotaUsage, ServiceStatsKey};
use swarm_agent_core::datapath::DesiredMaps;

use super::{Counters, MapStore, StoreError, Table};

/// One change, in the order it was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Put(&'static str),
    Remove(&'static str),
    Publish,
}

/// Maps in memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct MemoryStore {
    pub(crate) maps: DesiredMaps,
    pub(crate) meta: Meta,
    /// By the name of their map.
    pub(crate) flows: BTreeMap<&'static str, Vec<FlowEntry>>,
    pub(crate) counters: Counters,
    /// Every change so far.
    pub(crate) changes: Vec<Change>,
    /// How many established flows each client has.
    pub(crate) per_client: BTreeMap<QuotaKey, QuotaUsage>,
    /// Room of each table; `None`: there is always more.
    pub(crate) capacity: Option<usize>,
}

impl MapStore for MemoryStore {
    fn entries<T: Table>(&self) -> Result<BTreeMap<T::Key, T::Value>, StoreError> {
        Ok(T::of(&self.maps).clone())
    }

    fn put<T: Table>(&mut self, key: &T::Key, value: &T::Value) -> Result<(), StoreError> {
        let is_full = T::of(&self.maps).len() >= self.capacity.unwrap_or(usize::MAX);
        let table = T::of_mut(&mut self.maps);
        if is_full && !table.contains_key(key) {
            return Err(StoreError {
                map: T::NAME,
                action: "write",
                source: MapError::IoError(io::Error::from_raw_os_error(libc::E2BIG)),
            });
        }
        table.insert(key.clone(), value.clone());
        self.changes.push(Change::Put(T::NAME));
        Ok(())
    }

    fn remove<T: Table>(&mut self, key: &T::Key) -> Result<(), StoreError> {
        self.changes.push(Change::Remove(T::NAME));
        T::of_mut(&mut self.maps).remove(key);
        Ok(())
    }

    fn meta(&self) -> Result<Meta, StoreError> {
        Ok(self.meta)
    }

    fn publish(&mut self) -> Result<u64, StoreError> {
        self.changes.push(Change::Publish);
        self.meta.generation += 1;
        Ok(self.meta.generation)
    }

    fn capacity<T: Table>(&self) -> Result<usize, StoreError> {
        Ok(self.capacity.unwrap_or(usize::MAX))
    }

    fn for_each_flow(
        &self,
        map: &'static str,
        visit: &mut dyn FnMut(FlowEntry),
    ) -> Result<(), StoreError> {
        for half in self.flows.get(map).into_iter().flatten() {
            visit(*half);
        }
        Ok(())
    }

    fn remove_flows(
        &mut self,
        map: &'static str,
        has_ended: &mut dyn FnMut(&FlowEntry) -> bool,
    ) -> Result<usize, StoreError> {
        let flows = self.flows.get_mut(map);
        Ok(flows.map_or(0, |flows| {
            flows.extract_if(.., |half| has_ended(half)).count()
        }))
    }

    fn flow_capacity(&self, _map: &'static str) -> Result<usize, StoreError> {
        Ok(self.capacity.unwrap_or(usize::MAX))
    }

    fn set_quota_usage(
        &mut self,
        per_client: &BTreeMap<QuotaKey, QuotaUsage>,
    ) -> Result<(), StoreError> {
        self.per_client.clone_from(per_client);
        Ok(())
    }

    fn counters(&self) -> Result<Counters, StoreError> {
        Ok(self.counters.clone())
    }

    fn remove_service_stats(&mut self, key: ServiceStatsKey) -> Result<(), StoreError> {
        self.counters.services.remove(&key);
        Ok(())
    }
}
