//! Changes the contents of the maps to those of a plan.
//!
//! The order of the changes ensures that the programs never find a reference to a missing entry. Additions start with the maps that
//! others refer to; removals follow in the opposite order.
//!
//! A full map refuses new entries. Entries that did not fit are written again after the removals. If there is still no room for some entries,
//! they remain missing, and the rest of the plan is complete.

use std::collections::BTreeSet;

use swarm_common::layout::{LAYOUT_HASH, SCHEMA_VERSION};
use swarm_common::lb::Expiry;
use swarm_common::maps::{EndpointKey, Meta, names};
use swarm_core::datapath::{DesiredMaps, diff};

use crate::conntrack::gc::{self, Ending};
use crate::conntrack::half_open::{self, Orphan};
use crate::conntrack::usage::Census;
use crate::maps::store::{MapStore, StoreError};
use crate::maps::tables::{ForEachTable, Table};
use crate::reconcile::report::{ApplyReport, Crowded, Difference, DifferenceKind, VerifyReport};

/// Most clients that are told at once of a lost backend. Further ones notice with their next packet.
const MOST_ORPHANS: usize = 10_000;

/// Applies plans to a store. It remembers the contents of the store, so that a small change needs only a few system calls.
#[derive(Debug, Default)]
pub struct Reconciler {
    /// The contents of the store; `None` before the first plan and after a failure.
    known: Option<DesiredMaps>,
    /// Endpoints that were removed since the last call of [`Self::sweep_flows`]. Their flows still exist, but the programs look up the
    /// endpoint for each packet and select another backend if it does not exist.
    gone: BTreeSet<EndpointKey>,
    /// Clients of flows that were removed, to be told that their backend is gone.
    orphans: Vec<Orphan>,
    /// The clients that were told after the last sweep.
    told: Vec<Orphan>,
    /// See [`Self::crowded`].
    crowded: Vec<Crowded>,
}

impl Reconciler {
    /// Changes the contents of the store to `desired`.
    pub fn apply(
        &mut self,
        store: &mut impl MapStore,
        desired: &DesiredMaps,
    ) -> Result<ApplyReport, StoreError> {
        // `take` leaves `None` if this plan fails. The next plan then reads the maps first.
        let current = match self.known.take() {
            Some(known) => known,
            None => self.recall(store, desired)?,
        };
        self.transform(store, current, desired)
    }

    /// Reads the store, and finds the backends that an earlier agent has removed without their flows: it ended before its next sweep.
    fn recall(
        &mut self,
        store: &mut impl MapStore,
        desired: &DesiredMaps,
    ) -> Result<DesiredMaps, StoreError> {
        // Judged by the plan, because after an upgrade the maps may be new and empty beside old flows.
        for map in names::ESTABLISHED {
            store.for_each_flow(map, &mut |half| {
                let backend = gc::backend(map, &half);
                self.gone
                    .extend(backend.filter(|backend| !desired.endpoints.contains_key(backend)));
            })?;
        }
        read(store)
    }

    /// Compares the real contents of the store with `desired`, and repairs them if `repair` is set.
    pub fn verify(
        &mut self,
        store: &mut impl MapStore,
        desired: &DesiredMaps,
        repair: bool,
    ) -> Result<VerifyReport, StoreError> {
        let actual = read(store)?;
        let mut report = compare(&actual, desired);
        let crowded = crowded(store, desired)?;
        for difference in &mut report.differences {
            let is_full = |map: &Crowded| map.map == difference.map && map.wanted > map.capacity;
            if difference.kind == DifferenceKind::Missing && crowded.iter().any(is_full) {
                difference.kind = DifferenceKind::NoRoom;
            }
        }
        if repair && !report.differences.is_empty() {
            self.known = None;
            report.repair = Some(self.transform(store, actual, desired)?);
        }
        Ok(report)
    }

    /// Removes established flows that have been idle for too long, and all flows of removed endpoints. It reads all flows, so it should be
    /// called periodically and not after each change. Returns the number of removed entries.
    pub fn sweep_flows(
        &mut self,
        store: &mut impl MapStore,
        expiry: Expiry,
    ) -> Result<usize, StoreError> {
        let mut removed = 0;
        let mut census = Census::default();
        for map in names::FLOWS {
            // The other maps evict by themselves.
            let is_established = names::ESTABLISHED.contains(&map);
            if is_established || !self.gone.is_empty() {
                let expiry = is_established.then_some(expiry);
                removed += self.end_flows(store, map, expiry, &mut census)?;
            }
        }
        self.gone.clear();
        self.crowded = census.crowded(store)?;
        store.set_shares(&census.shares)?;
        self.sweep_statistics(store)?;
        Ok(removed)
    }

    /// Removes what was counted for services and backends that are gone.
    fn sweep_statistics(&self, store: &mut impl MapStore) -> Result<(), StoreError> {
        let Some(maps) = &self.known else {
            return Ok(());
        };
        let addresses = maps.endpoints.keys().map(|key| key.addr.to_be32());
        let addresses: BTreeSet<u32> = addresses.chain([0]).collect();
        let services = maps.services.values().map(|value| value.service);
        let ports = maps.published.values().map(|value| value.service);
        let services: BTreeSet<u32> = services.chain(ports).collect();
        for key in store.counters()?.services.into_keys() {
            if !services.contains(&key.service) || !addresses.contains(&key.backend_be) {
                store.remove_service_stats(key)?;
            }
        }
        Ok(())
    }

    /// The maps of established flows that were almost full at the last call of [`Self::sweep_flows`].
    pub(crate) fn crowded(&self) -> &[Crowded] {
        &self.crowded
    }

    /// Clients whose backends are gone, since the last call. Those of the last call are named once more, because a packet may be lost.
    pub(crate) fn take_orphans(&mut self) -> Vec<Orphan> {
        let mut all = std::mem::replace(&mut self.told, std::mem::take(&mut self.orphans));
        all.extend(&self.told);
        all
    }

    /// Removes the flows of endpoints that are gone from one map, and the silent ones if `expiry` is given.
    fn end_flows(
        &mut self,
        store: &mut impl MapStore,
        map: &'static str,
        expiry: Option<Expiry>,
        census: &mut Census,
    ) -> Result<usize, StoreError> {
        let mut ending = Ending::new(&self.gone, expiry);
        let known = self.known.as_ref();
        let maps = known.filter(|_| names::ESTABLISHED.contains(&map));
        store.for_each_flow(map, &mut |half| {
            ending.see(&half);
            census.see(map, &half);
            if self.orphans.len() < MOST_ORPHANS {
                let orphan = maps.and_then(|maps| {
                    let lost = half_open::find(&self.gone, &half, maps);
                    lost.or_else(|| half_open::find_doubtful(expiry?, &half, maps))
                });
                self.orphans.extend(orphan);
            }
        })?;
        let keys = ending.keys(|key| store.has_flow(map, key))?;
        store.remove_flows(map, &keys)?;
        Ok(keys.len())
    }

    /// Changes the contents of the store from `current` to `desired`.
    fn transform(
        &mut self,
        store: &mut impl MapStore,
        current: DesiredMaps,
        desired: &DesiredMaps,
    ) -> Result<ApplyReport, StoreError> {
        self.forget_former_owners(store, desired)?;
        let endpoints = current.endpoints.keys();
        let absent = endpoints.filter(|key| !desired.endpoints.contains_key(key));
        self.gone.extend(absent.copied());
        let mut change = Change {
            store,
            desired,
            reached: current,
            report: ApplyReport::default(),
        };
        change.carry_out()?;
        let Change {
            store,
            reached,
            mut report,
            ..
        } = change;
        report.generation = raise_generation(store)?;
        self.known = Some(reached);
        Ok(report)
    }

    /// Removes the flows of removed endpoints if a new endpoint has one of their addresses. The new endpoint must not receive packets of old flows.
    fn forget_former_owners(
        &mut self,
        store: &mut impl MapStore,
        desired: &DesiredMaps,
    ) -> Result<(), StoreError> {
        let mut gone = self.gone.iter();
        if gone.any(|key| desired.endpoints.contains_key(key)) {
            for map in names::FLOWS {
                self.end_flows(store, map, None, &mut Census::default())?;
            }
            self.gone.clear();
        }
        Ok(())
    }
}

/// Everything the store holds.
pub fn read(store: &impl MapStore) -> Result<DesiredMaps, StoreError> {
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
    reader.referred_first()?;
    Ok(reader.maps)
}

/// Lists every entry of `actual` that is not as in `desired`.
pub fn compare(actual: &DesiredMaps, desired: &DesiredMaps) -> VerifyReport {
    let mut comparer = Comparer {
        actual,
        desired,
        report: VerifyReport::default(),
    };
    let Ok(()) = comparer.referred_first();
    comparer.report
}

struct Comparer<'a> {
    actual: &'a DesiredMaps,
    desired: &'a DesiredMaps,
    report: VerifyReport,
}

impl ForEachTable for Comparer<'_> {
    type Error = std::convert::Infallible;

    fn visit<T: Table>(&mut self) -> Result<(), Self::Error> {
        let (actual, desired) = (T::of(self.actual), T::of(self.desired));
        let delta = diff(desired, actual);
        self.report.compared += actual.len().max(desired.len());
        for (key, wanted) in &delta.puts {
            let found = actual.get(key);
            let kind = if found.is_some() {
                DifferenceKind::Changed
            } else {
                DifferenceKind::Missing
            };
            self.report
                .differences
                .push(difference::<T>(kind, key, found, Some(wanted)));
        }
        for key in &delta.removals {
            let found = actual.get(key);
            let kind = DifferenceKind::Unexpected;
            self.report
                .differences
                .push(difference::<T>(kind, key, found, None));
        }
        Ok(())
    }
}

fn difference<T: Table>(
    kind: DifferenceKind,
    key: &T::Key,
    found: Option<&T::Value>,
    wanted: Option<&T::Value>,
) -> Difference {
    Difference {
        map: T::NAME,
        kind,
        key: format!("{key:?}"),
        found: found.map(|value| shortened(format!("{value:?}"))),
        wanted: wanted.map(|value| shortened(format!("{value:?}"))),
    }
}

/// A Maglev table has a thousand numbers; the first few identify it.
fn shortened(text: String) -> String {
    const LONGEST: usize = 200;
    match text.char_indices().nth(LONGEST) {
        Some((end, _)) => text.get(..end).unwrap_or(&text).to_owned() + "...",
        None => text,
    }
}

/// Raises the generation of the maps, which invalidates the programs' caches.
fn raise_generation(store: &mut impl MapStore) -> Result<u64, StoreError> {
    let meta = store.meta()?;
    let generation = meta.generation + 1;
    store.set_meta(Meta {
        layout_hash: LAYOUT_HASH,
        generation,
        schema_version: SCHEMA_VERSION,
        flags: meta.flags,
    })?;
    Ok(generation)
}

struct Change<'a, S> {
    store: &'a mut S,
    desired: &'a DesiredMaps,
    /// The contents of the store after the changes so far.
    reached: DesiredMaps,
    report: ApplyReport,
}

impl<S: MapStore> Change<'_, S> {
    fn carry_out(&mut self) -> Result<(), StoreError> {
        Additions(self).referred_first()?;
        Removals(self).referring_first()?;
        if self.reached != *self.desired {
            // Some entries did not fit before the removals.
            Additions(self).referred_first()?;
        }
        self.report.crowded = crowded(self.store, self.desired)?;
        Ok(())
    }
}

struct Additions<'a, 'b, S>(&'a mut Change<'b, S>);
struct Removals<'a, 'b, S>(&'a mut Change<'b, S>);

impl<S: MapStore> ForEachTable for Additions<'_, '_, S> {
    type Error = StoreError;
    fn visit<T: Table>(&mut self) -> Result<(), StoreError> {
        for (key, value) in diff(T::of(self.0.desired), T::of(&self.0.reached)).puts {
            match self.0.store.put::<T>(&key, &value) {
                Ok(()) => {
                    T::of_mut(&mut self.0.reached).insert(key, value);
                    self.0.report.written += 1;
                }
                // The map is full. Changes of existing entries still succeed, so the loop continues.
                Err(error) if error.is_full() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl<S: MapStore> ForEachTable for Removals<'_, '_, S> {
    type Error = StoreError;
    fn visit<T: Table>(&mut self) -> Result<(), StoreError> {
        for key in diff(T::of(self.0.desired), T::of(&self.0.reached)).removals {
            self.0.store.remove::<T>(&key)?;
            T::of_mut(&mut self.0.reached).remove(&key);
            self.0.report.removed += 1;
        }
        Ok(())
    }
}

/// The maps that a plan fills, or almost.
fn crowded(store: &impl MapStore, desired: &DesiredMaps) -> Result<Vec<Crowded>, StoreError> {
    struct Crowding<'a, S> {
        store: &'a S,
        desired: &'a DesiredMaps,
        found: Vec<Crowded>,
    }
    impl<S: MapStore> ForEachTable for Crowding<'_, S> {
        type Error = StoreError;
        fn visit<T: Table>(&mut self) -> Result<(), StoreError> {
            let wanted = T::of(self.desired).len();
            let capacity = self.store.capacity::<T>()?;
            if Crowded::begins_at(capacity) <= wanted {
                self.found.push(Crowded {
                    map: T::NAME,
                    wanted,
                    capacity,
                });
            }
            Ok(())
        }
    }
    let mut crowding = Crowding {
        store,
        desired,
        found: Vec::new(),
    };
    crowding.referred_first()?;
    Ok(crowding.found)
}

pub mod report;
#[cfg(test)]
mod tests;
