//! Stores without a kernel: one that keeps everything in memory and records the order of
//! changes, and one that fails after a number of operations. For tests and simulations.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;

use aya::maps::MapError;
use nix::libc;
use swarm_common::flow::Half;
use swarm_common::maps::{FlowKey, Meta, ServiceStatsKey, Share, ShareKey, names};
use swarm_core::datapath::DesiredMaps;

use crate::maps::counters::Counters;
use crate::maps::store::{MapStore, StoreError};
use crate::maps::tables::Table;

/// One change, in the order it was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Put(&'static str),
    Remove(&'static str),
}

/// Maps in memory.
#[derive(Debug, Clone, Default)]
pub struct MemoryStore {
    pub maps: DesiredMaps,
    pub meta: Meta,
    /// By the name of their map.
    pub flows: BTreeMap<&'static str, Vec<Half>>,
    pub counters: Counters,
    /// Every change so far.
    pub changes: Vec<Change>,
    /// How many established flows each client has.
    pub shares: BTreeMap<ShareKey, Share>,
    /// Room of each table; `None`: there is always more.
    pub capacity: Option<usize>,
}

/// A store whose kernel runs out of memory after some successful operations.
#[derive(Debug, Clone, Default)]
pub struct FailingStore {
    pub inner: MemoryStore,
    operations_left: Cell<usize>,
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

    fn set_meta(&mut self, meta: Meta) -> Result<(), StoreError> {
        self.meta = meta;
        Ok(())
    }

    fn capacity<T: Table>(&self) -> Result<usize, StoreError> {
        Ok(self.capacity.unwrap_or(usize::MAX))
    }

    fn for_each_flow(
        &self,
        map: &'static str,
        visit: &mut dyn FnMut(Half),
    ) -> Result<(), StoreError> {
        for half in self.flows.get(map).into_iter().flatten() {
            visit(*half);
        }
        Ok(())
    }

    fn has_flow(&self, map: &'static str, key: &FlowKey) -> Result<bool, StoreError> {
        let mut flows = self.flows.get(map).into_iter().flatten();
        Ok(flows.any(|half| half.key == *key))
    }

    fn remove_flows(&mut self, map: &'static str, keys: &[FlowKey]) -> Result<(), StoreError> {
        if let Some(flows) = self.flows.get_mut(map) {
            flows.retain(|half| !keys.contains(&half.key));
        }
        Ok(())
    }

    fn flow_capacity(&self, _map: &'static str) -> Result<usize, StoreError> {
        Ok(self.capacity.unwrap_or(usize::MAX))
    }

    fn set_shares(&mut self, shares: &BTreeMap<ShareKey, Share>) -> Result<(), StoreError> {
        self.shares.clone_from(shares);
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

impl FailingStore {
    /// Works for `operations` more operations.
    pub fn after(inner: MemoryStore, operations: usize) -> Self {
        Self {
            inner,
            operations_left: Cell::new(operations),
        }
    }

    fn spend(&self, map: &'static str, action: &'static str) -> Result<(), StoreError> {
        let Some(left) = self.operations_left.get().checked_sub(1) else {
            let source = MapError::IoError(io::ErrorKind::OutOfMemory.into());
            return Err(StoreError {
                map,
                action,
                source,
            });
        };
        self.operations_left.set(left);
        Ok(())
    }
}

impl MapStore for FailingStore {
    fn entries<T: Table>(&self) -> Result<BTreeMap<T::Key, T::Value>, StoreError> {
        self.spend(T::NAME, "read")?;
        self.inner.entries::<T>()
    }

    fn put<T: Table>(&mut self, key: &T::Key, value: &T::Value) -> Result<(), StoreError> {
        self.spend(T::NAME, "write")?;
        self.inner.put::<T>(key, value)
    }

    fn remove<T: Table>(&mut self, key: &T::Key) -> Result<(), StoreError> {
        self.spend(T::NAME, "remove from")?;
        self.inner.remove::<T>(key)
    }

    fn meta(&self) -> Result<Meta, StoreError> {
        self.spend(names::META, "read")?;
        self.inner.meta()
    }

    fn set_meta(&mut self, meta: Meta) -> Result<(), StoreError> {
        self.spend(names::META, "write")?;
        self.inner.set_meta(meta)
    }

    fn capacity<T: Table>(&self) -> Result<usize, StoreError> {
        self.spend(T::NAME, "inspect")?;
        self.inner.capacity::<T>()
    }

    fn for_each_flow(
        &self,
        map: &'static str,
        visit: &mut dyn FnMut(Half),
    ) -> Result<(), StoreError> {
        self.spend(map, "read")?;
        self.inner.for_each_flow(map, visit)
    }

    fn has_flow(&self, map: &'static str, key: &FlowKey) -> Result<bool, StoreError> {
        self.spend(map, "read")?;
        self.inner.has_flow(map, key)
    }

    fn remove_flows(&mut self, map: &'static str, keys: &[FlowKey]) -> Result<(), StoreError> {
        self.spend(map, "remove from")?;
        self.inner.remove_flows(map, keys)
    }

    fn flow_capacity(&self, map: &'static str) -> Result<usize, StoreError> {
        self.spend(map, "inspect")?;
        self.inner.flow_capacity(map)
    }

    fn set_shares(&mut self, shares: &BTreeMap<ShareKey, Share>) -> Result<(), StoreError> {
        self.spend(names::SHARES, "write")?;
        self.inner.set_shares(shares)
    }

    fn counters(&self) -> Result<Counters, StoreError> {
        self.spend(names::COUNTERS, "read")?;
        self.inner.counters()
    }

    fn remove_service_stats(&mut self, key: ServiceStatsKey) -> Result<(), StoreError> {
        self.spend(names::SERVICE_STATS, "remove from")?;
        self.inner.remove_service_stats(key)
    }
}
