//! The maps as a trait, so that reconciling is the same code over the kernel, over memory (tests
//! and simulations) and over a store that fails.

use std::collections::BTreeMap;

use aya::maps::MapError;
use nix::libc;
use swarm_common::flow::Half;
#[cfg(doc)]
use swarm_common::maps::names;
use swarm_common::maps::{FlowKey, Meta, ServiceStatsKey, Share, ShareKey};

use crate::maps::counters::Counters;
use crate::maps::tables::Table;

/// A map could not be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{action} map {map}: {source}")]
pub struct StoreError {
    pub map: &'static str,
    pub action: &'static str,
    pub source: MapError,
}

impl StoreError {
    /// Whether the map has no room for another entry.
    pub fn is_full(&self) -> bool {
        let error = if let MapError::SyscallError(error) = &self.source {
            &error.io_error
        } else if let MapError::IoError(error) = &self.source {
            error
        } else {
            return false;
        };
        // Hash maps return the first one, longest-prefix maps the second.
        matches!(error.raw_os_error(), Some(libc::E2BIG | libc::ENOSPC))
    }
}

/// Everything the agent does to map contents.
pub trait MapStore {
    /// All entries of a table.
    fn entries<T: Table>(&self) -> Result<BTreeMap<T::Key, T::Value>, StoreError>;

    /// Writes one entry, new or not.
    fn put<T: Table>(&mut self, key: &T::Key, value: &T::Value) -> Result<(), StoreError>;

    /// Removes one entry; a missing one is fine.
    fn remove<T: Table>(&mut self, key: &T::Key) -> Result<(), StoreError>;

    fn meta(&self) -> Result<Meta, StoreError>;

    fn set_meta(&mut self, meta: Meta) -> Result<(), StoreError>;

    /// How many entries a table has room for.
    fn capacity<T: Table>(&self) -> Result<usize, StoreError>;

    /// Shows every flow in one of [`names::FLOWS`]. Flows come and go meanwhile; one may be missed.
    fn for_each_flow(
        &self,
        map: &'static str,
        visit: &mut dyn FnMut(Half),
    ) -> Result<(), StoreError>;

    /// Whether one of these maps has a flow with this key.
    fn has_flow(&self, map: &'static str, key: &FlowKey) -> Result<bool, StoreError>;

    /// Removes flows from one of these maps; a missing one is fine.
    fn remove_flows(&mut self, map: &'static str, keys: &[FlowKey]) -> Result<(), StoreError>;

    /// How many entries one of these maps has room for.
    fn flow_capacity(&self, map: &'static str) -> Result<usize, StoreError>;

    /// Replaces the counts of established flows.
    fn set_shares(&mut self, shares: &BTreeMap<ShareKey, Share>) -> Result<(), StoreError>;

    /// What the programs have counted, summed over the CPUs.
    fn counters(&self) -> Result<Counters, StoreError>;

    /// Removes what was counted for a backend; a missing one is fine.
    fn remove_service_stats(&mut self, key: ServiceStatsKey) -> Result<(), StoreError>;
}
