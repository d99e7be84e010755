//! The standby copies of a volume on one node. The node has two slots: one keeps the last
//! complete generation, and a cycle writes the other. A cycle marks its slots as incomplete, fills
//! them, marks all of its group as complete, and only then marks the older ones as superseded. So a
//! crash at any point leaves one generation that the whole group has.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_model::{
    id::NodeId,
    labels::volume::MAX_FREEZE,
    types::{Generation, Volume, VolumeData, WatchState},
    volumes::shrinkage,
};

/// The file beside the data of a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Slot {
    pub state: SlotState,
    pub generation: Generation,
    /// The copier's number of the last pass, if the data is as that has left it.
    pub base: u64,
    /// The fingerprint of the files at the end of the last cycle. `None` during a cycle, and in the
    /// slots of 0.5.0.
    pub fingerprint: Option<u64>,
}

impl Slot {
    /// The pass on which the next one can build. Files that cannot be checked are sent again.
    pub fn checked_base(&self) -> u64 {
        self.fingerprint.map_or(0, |_| self.base)
    }

    /// The mark of this slot once its files are found to be damaged.
    pub fn damaged(&self) -> Self {
        Self {
            generation: self.generation.clone(),
            ..Self::default()
        }
    }
}

/// In the order of their worth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SlotState {
    /// The data is no state that the volume ever had.
    #[default]
    Incomplete,
    /// The generation is complete, and so is a newer one of the whole group.
    Superseded,
    Complete,
}

pub type Slots = [Option<Slot>; 2];

/// The slots that exist, with their numbers.
pub fn numbered(slots: &Slots) -> impl Iterator<Item = (u8, &Slot)> {
    (0..)
        .zip(slots)
        .filter_map(|(number, slot)| Some((number, slot.as_ref()?)))
}

/// The slot that has all of a cycle's data.
pub fn of_cycle(slots: &Slots, cycle: u64) -> Option<u8> {
    let mut whole = numbered(slots).filter(|(_, it)| it.state != SlotState::Incomplete);
    whole
        .find(|(_, it)| it.generation.cycle == cycle)
        .map(|it| it.0)
}

/// The newest generation that is complete for its whole group. `read` returns a volume's slots. A
/// volume that has none any more was set aside, and does not take the others' copies with it.
pub fn good_copy(name: &str, mut read: impl FnMut(&str) -> Slots) -> Option<Generation> {
    let slots = read(name).into_iter().flatten();
    let complete = slots.filter(|it| it.state != SlotState::Incomplete);
    let whole = complete.filter_map(|mut slot| {
        let Generation { group, cycle, .. } = &mut slot.generation;
        group.retain(|it| read(it) != Slots::default());
        group
            .iter()
            .all(|it| of_cycle(&read(it), *cycle).is_some())
            .then_some(slot)
    });
    whole
        .max_by_key(|it| (it.state, it.generation.cycle))
        .map(|it| it.generation)
}

/// The slot that the next cycle writes: never that of the good copy.
pub fn spare_slot(slots: &Slots, good: Option<&Generation>) -> u8 {
    let worth = |slot: &Option<Slot>| match slot {
        // The rest of a broken first cycle is used again.
        Some(it) if it.state == SlotState::Incomplete => None,
        Some(it) => Some((
            good.is_some_and(|good| good.cycle == it.generation.cycle),
            it.state,
            it.generation.cycle,
        )),
        None => Some((false, SlotState::Incomplete, 0)),
    };
    u8::from(worth(&slots[1]) < worth(&slots[0]))
}

/// The new marks of the slots that a complete `cycle` of the whole group has superseded.
pub fn superseded(slots: &Slots, cycle: u64) -> Vec<(u8, Slot)> {
    let older = numbered(slots)
        .filter(|(_, slot)| slot.state == SlotState::Complete && slot.generation.cycle != cycle);
    let marks = older.map(|(number, slot)| {
        let mark = Slot {
            state: SlotState::Superseded,
            ..slot.clone()
        };
        (number, mark)
    });
    marks.collect()
}

/// The end of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleanup {
    /// Make it a volume of another name: it may have writes that exist nowhere else.
    SetAside(u8),
    Delete(u8),
}

/// The next slot that `node` gives up. `volume` is `None` if the volume is not assigned.
pub fn cleanup(volume: Option<&Volume>, node: &NodeId, slots: &Slots) -> Option<Cleanup> {
    // Until the home has the data, the operator may promote any copy.
    if volume.is_some_and(|it| {
        it.data != VolumeData::Present || it.is_unconfirmed() || it.node.is_empty()
    }) {
        return None;
    }
    // The generation before a damaged one is the good copy again, until that slot is deleted.
    let has_damage = numbered(slots).any(|(_, it)| it.state == SlotState::Incomplete);
    let least = if has_damage {
        SlotState::Superseded
    } else {
        SlotState::Complete
    };
    let steps = numbered(slots).filter_map(|(number, slot)| {
        let own = volume.filter(|it| it.id == slot.generation.id);
        let standby = own.and_then(|it| it.standby.as_ref());
        let standby = standby.filter(|it| it.nodes().any(|id| id == node));
        let newest = standby.and_then(|it| it.copy.as_ref()).map(|it| it.cycle);
        match standby {
            Some(it) if [&it.node, &it.copy_node].contains(&node) => None,
            Some(it) if it.is_retired() => Some(Cleanup::Delete(number)),
            _ if slot.state < least || newest > Some(slot.generation.cycle) => {
                Some(Cleanup::Delete(number))
            }
            Some(_) => None,
            None => Some(Cleanup::SetAside(number)),
        }
    });
    steps.min_by_key(|it| matches!(it, Cleanup::Delete(_)))
}

/// The report of `node` about its good copy, outside a cycle.
pub fn report(volume: &Volume, node: &NodeId, good: Option<Generation>) -> Option<Generation> {
    let has_part = volume.standby.as_ref()?.nodes().any(|id| id == node);
    let own = good.filter(|it| it.id == volume.id).unwrap_or_default();
    (has_part && volume.cycle_to(node).is_none()).then_some(own)
}

/// Whether a host that shuts down waits for a last copy of a volume. Its tasks have ended `idle` ago.
pub fn delays_shutdown(volume: &Volume, node: &NodeId, idle: Duration) -> bool {
    /// The time in which the record shows the last writes of the tasks.
    const ROUND_TRIP: Duration = Duration::from_millis(500);
    const TIMEOUT: Duration = Duration::from_secs(10);

    let has_standby = volume.node == *node && volume.is_watched() && volume.standby.is_some();
    let is_small = matches!(
        volume.watch_state(),
        WatchState::Changing | WatchState::Quiet
    );
    let is_copied = idle >= ROUND_TRIP && volume.current_copy().is_some();
    has_standby && is_small && !is_copied && idle < TIMEOUT
}

/// Whether a file counts for [`Generation::journal_bytes`]. A journal can be many times as large as
/// its database.
pub fn is_journal(name: &[u8]) -> bool {
    ["-wal", "-shm", "-journal"]
        .iter()
        .any(|it| name.ends_with(it.as_bytes()))
}

/// Refuses a new generation whose source looks wiped. `good` is the target's own copy.
pub fn check_not_wiped(
    volume: &Volume,
    good: Option<&Generation>,
    new: &Generation,
) -> Result<(), String> {
    let Some(standby) = volume.standby.as_ref().filter(|it| !it.is_forced) else {
        return Ok(());
    };
    let Some(old) = good
        .into_iter()
        .chain(&standby.copy)
        .max_by_key(|it| it.cycle)
    else {
        return Ok(());
    };
    let bytes = [old, new].map(|it| it.bytes.saturating_sub(it.journal_bytes));
    let is_replaced = old.arrived == new.arrived && old.directory != new.directory;
    let replaced = is_replaced.then(|| String::from("has another directory"));
    let Some(change) = replaced.or_else(|| shrinkage([old.files, new.files], bytes)) else {
        return Ok(());
    };
    let name = &volume.name;
    Err(format!(
        "volume {name} {change}, so the last copy is kept: if that is intended, use `volume sync --force {name}`; if data was lost, `volume adopt --force {name} NODE` returns to the copy"
    ))
}

/// Refuses a freeze that the last live passes predict to be too long.
pub fn check_freeze(estimate: Duration, limit: Duration) -> Result<(), String> {
    if estimate <= limit {
        return Ok(());
    }
    Err(format!(
        "the freeze would take {estimate:.1?}, and {MAX_FREEZE} allows {limit:?}: raise it, or use XFS or btrfs and defragment large files"
    ))
}

#[cfg(test)]
mod tests {
    use super::{SlotState::*, *};

    fn slots(pair: [(SlotState, u64); 2]) -> Slots {
        pair.map(|(state, cycle)| {
            let group = ["db".into(), "wal".into()].into();
            let generation = Generation {
                cycle,
                group,
                ..Generation::default()
            };
            Some(Slot {
                state,
                generation,
                ..Slot::default()
            })
        })
    }

    #[test]
    fn a_crash_at_any_mark_leaves_a_copy_of_the_whole_group_that_no_cycle_writes() {
        let (writing, both, done) = (
            [(Complete, 1), (Incomplete, 2)],
            [(Complete, 1), (Complete, 2)],
            [(Superseded, 1), (Complete, 2)],
        );
        for (db, wal, cycle, spare) in [
            (writing, writing, 1, 1),
            (both, writing, 1, 1),
            (both, both, 2, 0),
            (done, both, 2, 0),
            (done, done, 2, 0),
        ] {
            let read = |name: &str| slots(if name == "db" { db } else { wal });
            for name in ["db", "wal"] {
                let good = good_copy(name, read).unwrap();
                assert_eq!(
                    (good.cycle, spare_slot(&read(name), Some(&good))),
                    (cycle, spare)
                );
            }
        }
    }

    #[test]
    fn a_damaged_slot_takes_its_group_back_to_the_generation_before_and_is_written_next() {
        let read = |name: &str| {
            let [older, newer] = slots([(Superseded, 1), (Complete, 2)]);
            [
                older,
                newer.map(|it| if name == "wal" { it.damaged() } else { it }),
            ]
        };
        for name in ["db", "wal"] {
            let good = good_copy(name, read).unwrap();
            assert_eq!((good.cycle, spare_slot(&read(name), Some(&good))), (1, 1));
        }
    }

    #[test]
    fn the_end_of_a_standby_sets_only_its_last_intact_generation_aside() {
        for (pair, kept) in [
            ([(Complete, 2), (Superseded, 1)], 0),
            ([(Incomplete, 2), (Complete, 1)], 1),
            ([(Incomplete, 2), (Superseded, 1)], 1),
        ] {
            let (mut slots, node) = (slots(pair), NodeId::default());
            assert_eq!(cleanup(None, &node, &slots), Some(Cleanup::SetAside(kept)));
            slots[usize::from(kept)] = None;
            assert_eq!(
                cleanup(None, &node, &slots),
                Some(Cleanup::Delete(1 - kept))
            );
        }
    }

    #[test]
    fn a_copy_stays_good_when_another_of_its_group_is_set_aside() {
        let read = |name: &str| {
            slots([(Superseded, 1), (Complete, 2)]).map(|it| it.filter(|_| name == "db"))
        };
        let good = good_copy("db", read).unwrap();
        assert_eq!((good.cycle, good.group), (2, ["db".into()].into()));
    }

    #[test]
    fn a_source_that_looks_wiped_is_copied_only_by_force() {
        let state = |kib: u64, journal_kib: u64, files| Generation {
            bytes: (kib + journal_kib) << 10,
            journal_bytes: journal_kib << 10,
            files,
            ..Generation::default()
        };
        let replaced = |arrived| Generation {
            directory: 2,
            arrived,
            ..state(9, 0, 1)
        };
        for (old, new, is_wiped) in [
            (state(1000, 0, 90), state(500, 0, 30), false),
            (state(1000, 0, 90), state(499, 0, 90), true),
            (state(1000, 0, 90), state(1000, 0, 29), true),
            (state(9, 0, 9), state(1, 0, 1), false),
            (state(9, 0, 1), state(0, 0, 0), true),
            // SQLite is closed, and begins anew.
            (state(100, 4000, 3), state(100, 0, 1), false),
            (state(100, 4000, 3), state(4, 4000, 3), true),
            (state(9, 0, 1), replaced(0), true),
            (state(9, 0, 1), replaced(9), false),
        ] {
            for is_forced in [false, true] {
                let mut volume = Volume::default();
                volume.standby.get_or_insert_default().is_forced = is_forced;
                let checked = check_not_wiped(&volume, Some(&old), &new);
                assert_eq!(checked.is_err(), is_wiped && !is_forced, "{new:?}");
            }
        }
    }
}
