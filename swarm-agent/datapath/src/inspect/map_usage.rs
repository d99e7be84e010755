//! The usage of the maps: entries, capacity and evictions.

use std::fmt;

use swarm_abi::maps::names;

use crate::error::StoreError;
use crate::maps::kernel::KernelMaps;
use crate::maps::store::MapStore;
use crate::maps::tables::{ForEachTable, Table};

/// How full one map is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MapUsage {
    pub map: &'static str,
    /// In a part of the flow table, a flow is one.
    pub entries: usize,
    pub capacity: usize,
    /// Flows that new ones have evicted so far. `None` for a map that never evicts.
    pub evicted: Option<u64>,
}

/// How full the maps are, as a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageTable(pub Vec<MapUsage>);

impl fmt::Display for UsageTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let head = ["MAP", "ENTRIES", "CAPACITY", "EVICTED"];
        writeln!(
            f,
            "{:<22} {:>14} {:>18} {:>14}",
            head[0], head[1], head[2], head[3]
        )?;
        for MapUsage {
            map,
            entries,
            capacity,
            evicted,
        } in &self.0
        {
            let evicted = evicted.map_or_else(|| "-".to_owned(), |count| count.to_string());
            writeln!(f, "{map:<22} {entries:>14} {capacity:>18} {evicted:>14}")?;
        }
        Ok(())
    }
}

/// Counts the entries of the agent's tables.
struct Count<'a> {
    maps: &'a KernelMaps,
    usage: Vec<MapUsage>,
}

impl ForEachTable for Count<'_> {
    type Error = StoreError;

    fn visit<T: Table>(&mut self) -> Result<(), StoreError> {
        self.usage.push(MapUsage {
            map: T::NAME,
            entries: self.maps.entries::<T>()?.len(),
            capacity: self.maps.capacity::<T>()?,
            evicted: None,
        });
        Ok(())
    }
}

/// Counts the flows in a part of the flow table.
pub(crate) fn of_flows(maps: &KernelMaps, map: &'static str) -> Result<MapUsage, StoreError> {
    let (entries, evicted) = maps.flow_counts(map)?;
    Ok(MapUsage {
        map,
        entries,
        capacity: maps.flow_capacity(map)?,
        evicted,
    })
}

/// Counts the entries of all maps that can get full.
pub(crate) fn read(maps: &KernelMaps) -> Result<UsageTable, StoreError> {
    let usage = Vec::new();
    let mut count = Count { maps, usage };
    count.visit_all()?;
    let mut usage = count.usage;
    for map in names::FLOWS {
        usage.push(of_flows(maps, map)?);
    }
    for (map, entries, capacity) in maps.edge_usage()? {
        usage.push(MapUsage {
            map,
            entries,
            capacity,
            evicted: None,
        });
    }
    Ok(UsageTable(usage))
}
