//! How many flows the LRU maps have evicted. The kernel does not count that, so it is computed:
//! entries that were added and neither removed nor are still there.

use aya::maps::{Map, MapData, MapError, PerCpuArray, PerCpuValues};
use swarm_abi::maps::{LruCounters, names};

use crate::error::{StoreError, failed};

const MAP: &str = names::LRU_COUNTERS;

/// The position of a map among the LRU maps.
pub(crate) fn position(map: &str) -> Option<usize> {
    names::UNCONFIRMED.iter().position(|name| *name == map)
}

/// Index of the agent's own counts for the map at `position`.
fn of_agent(position: usize) -> u32 {
    index(names::UNCONFIRMED.len() + position)
}

#[expect(clippy::cast_possible_truncation, reason = "there are six")]
fn index(position: usize) -> u32 {
    position as u32
}

/// The sum over all CPUs.
fn total(map: &PerCpuArray<&MapData, LruCounters>, index: u32) -> Result<LruCounters, StoreError> {
    let per_cpu = map.get(&index, 0).map_err(failed(MAP, "read"))?;
    let add = |sum: LruCounters, one: &LruCounters| LruCounters {
        added: sum.added + one.added,
        removed: sum.removed + one.removed,
    };
    Ok(per_cpu.iter().fold(LruCounters::default(), add))
}

/// How many entries the map at `position` has evicted, when `entries` are left. Flows that come and
/// go meanwhile may change the result a little.
pub(crate) fn evicted(
    map: &PerCpuArray<&MapData, LruCounters>,
    position: usize,
    entries: usize,
) -> Result<u64, StoreError> {
    let (programs, agent) = (
        total(map, index(position))?,
        total(map, of_agent(position))?,
    );
    let left = programs.removed + agent.removed + entries as u64;
    // Entries may be older than this count: an agent of a release without it made the map.
    Ok(programs.added.saturating_sub(left))
}

/// Counts entries that the agent has removed from the map at `position`.
pub(crate) fn add_removed(
    map: &mut Map,
    position: usize,
    removed: usize,
) -> Result<(), StoreError> {
    let mut map: PerCpuArray<&mut MapData, LruCounters> =
        PerCpuArray::try_from(map).map_err(failed(MAP, "open"))?;
    let read = map.get(&of_agent(position), 0);
    let mut per_cpu = read.map_err(failed(MAP, "read"))?.to_vec();
    if let Some(first) = per_cpu.first_mut() {
        first.removed += removed as u64;
    }
    let written = PerCpuValues::try_from(per_cpu)
        .map_err(MapError::IoError)
        .and_then(|per_cpu| map.set(of_agent(position), per_cpu, 0));
    written.map_err(failed(MAP, "write"))
}
