//! Map pressure: which maps are full or almost full.

use std::fmt;

use swarm_agent_core::datapath::DesiredMaps;

use crate::error::StoreError;
use crate::maps::store::MapStore;
use crate::maps::tables::{ForEachTable, Table};

/// A map that is almost full, or too small for the plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MapPressure {
    pub map: &'static str,
    /// Entries that the plan has.
    pub wanted: usize,
    pub capacity: usize,
}

impl MapPressure {
    /// The number of entries from which on a map is reported: nine tenths of its capacity.
    pub(crate) const fn threshold(capacity: usize) -> usize {
        capacity - capacity / 10
    }
}

impl fmt::Display for MapPressure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            map,
            wanted,
            capacity,
        } = self;
        write!(
            f,
            "the data path's map {map} has room for {capacity} entries and needs {wanted}"
        )
    }
}

/// The maps that a plan fills, or almost.
pub(crate) fn of_plan(
    store: &impl MapStore,
    desired: &DesiredMaps,
) -> Result<Vec<MapPressure>, StoreError> {
    struct Check<'a, S> {
        store: &'a S,
        desired: &'a DesiredMaps,
        found: Vec<MapPressure>,
    }
    impl<S: MapStore> ForEachTable for Check<'_, S> {
        type Error = StoreError;
        fn visit<T: Table>(&mut self) -> Result<(), StoreError> {
            let wanted = T::of(self.desired).len();
            let capacity = self.store.capacity::<T>()?;
            if MapPressure::threshold(capacity) <= wanted {
                self.found.push(MapPressure {
                    map: T::NAME,
                    wanted,
                    capacity,
                });
            }
            Ok(())
        }
    }
    let mut check = Check {
        store,
        desired,
        found: Vec::new(),
    };
    check.visit_all()?;
    Ok(check.found)
}
