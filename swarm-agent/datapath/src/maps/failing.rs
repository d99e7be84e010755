//! A fake of the maps that fails after a given number of operations.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;

use aya::maps::MapError;
use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{Meta, QuotaKey, QuotaUsage, ServiceStatsKey, names};

use super::fake::MemoryStore;
use super::{Counters, MapStore, StoreError, Table};

/// A store whose kernel runs out of memory after some successful operations.
#[derive(Debug, Clone, Default)]
pub(crate) struct FailingStore {
    pub(crate) inner: MemoryStore,
    operations_left: Cell<usize>,
}

impl FailingStore {
    /// Works for `operations` more operations.
    pub(crate) fn after(inner: MemoryStore, operations: usize) -> Self {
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

    fn publish(&mut self) -> Result<u64, StoreError> {
        self.spend(names::META, "write")?;
        self.inner.publish()
    }

    fn capacity<T: Table>(&self) -> Result<usize, StoreError> {
        self.spend(T::NAME, "inspect")?;
        self.inner.capacity::<T>()
    }

    fn for_each_flow(
        &self,
        map: &'static str,
        visit: &mut dyn FnMut(FlowEntry),
    ) -> Result<(), StoreError> {
        self.spend(map, "read")?;
        self.inner.for_each_flow(map, visit)
    }

    fn remove_flows(
        &mut self,
        map: &'static str,
        has_ended: &mut dyn FnMut(&FlowEntry) -> bool,
    ) -> Result<usize, StoreError> {
        self.spend(map, "remove from")?;
        self.inner.remove_flows(map, has_ended)
    }

    fn flow_capacity(&self, map: &'static str) -> Result<usize, StoreError> {
        self.spend(map, "inspect")?;
        self.inner.flow_capacity(map)
    }

    fn set_quota_usage(
        &mut self,
        per_client: &BTreeMap<QuotaKey, QuotaUsage>,
    ) -> Result<(), StoreError> {
        self.spend(names::QUOTAS, "write")?;
        self.inner.set_quota_usage(per_client)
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
