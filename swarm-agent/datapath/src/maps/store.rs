//! The maps as a trait, so that the same code reconciles the kernel's maps and the fakes in tests.

use std::collections::BTreeMap;

use swarm_abi::flow::FlowEntry;
#[cfg(doc)]
use swarm_abi::maps::names;
use swarm_abi::maps::{Meta, QuotaKey, QuotaUsage, ServiceStatsKey};
use swarm_agent_core::datapath::DesiredMaps;

use crate::error::StoreError;
use crate::maps::counters::Counters;
use crate::maps::tables::{ForEachTable, Table};

/// Everything the agent does to map contents.
pub trait MapStore {
    /// All entries of a table, published or not.
    fn entries<T: Table>(&self) -> Result<BTreeMap<T::Key, T::Value>, StoreError>;

    /// Writes one entry, new or not.
    fn put<T: Table>(&mut self, key: &T::Key, value: &T::Value) -> Result<(), StoreError>;

    /// Removes one entry; a missing one is fine.
    fn remove<T: Table>(&mut self, key: &T::Key) -> Result<(), StoreError>;

    fn meta(&self) -> Result<Meta, StoreError>;

    /// Has the programs see all writes to tables since the last call at once, and invalidates their
    /// caches. Returns the new [`Meta::generation`].
    fn publish(&mut self) -> Result<u64, StoreError>;

    /// The capacity of a table.
    fn capacity<T: Table>(&self) -> Result<usize, StoreError>;

    /// Visits the initiator's direction of every flow in one of [`names::FLOWS`]. Flows come and go
    /// meanwhile; one may be missed.
    fn for_each_flow(
        &self,
        map: &'static str,
        visit: &mut dyn FnMut(FlowEntry),
    ) -> Result<(), StoreError>;

    /// Visits the flows of one of these maps, removes those that have ended, and returns their number.
    fn remove_flows(
        &mut self,
        map: &'static str,
        has_ended: &mut dyn FnMut(&FlowEntry) -> bool,
    ) -> Result<usize, StoreError>;

    /// The capacity of one of these maps.
    fn flow_capacity(&self, map: &'static str) -> Result<usize, StoreError>;

    /// Replaces the counts of established flows that the per-client quotas are checked against.
    fn set_quota_usage(
        &mut self,
        per_client: &BTreeMap<QuotaKey, QuotaUsage>,
    ) -> Result<(), StoreError>;

    /// What the programs have counted, summed over the CPUs.
    fn counters(&self) -> Result<Counters, StoreError>;

    /// Removes what was counted for a backend; a missing one is fine.
    fn remove_service_stats(&mut self, key: ServiceStatsKey) -> Result<(), StoreError>;
}

/// The contents of every table.
pub fn read_all(store: &impl MapStore) -> Result<DesiredMaps, StoreError> {
    struct Reader<'a, S> {
        store: &'a S,
        maps: DesiredMaps,
    }
    impl<S: MapStore> ForEachTable for Reader<'_, S> {
        type Error = StoreError;
        fn visit<T: Table>(&mut self) -> Result<(), StoreError> {
            *T::of_mut(&mut self.maps) = self.store.entries::<T>()?;
            Ok(())
        }
    }
    let mut reader = Reader {
        store,
        maps: DesiredMaps::default(),
    };
    reader.visit_all()?;
    Ok(reader.maps)
}
