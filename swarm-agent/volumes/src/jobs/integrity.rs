//! The marks of standby slots. A slot whose files have changed since its cycle is found by its
//! fingerprint.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use swarm_agent_copier as copier;
use swarm_agent_core::volumes::{
    keeper::CopyError,
    standby::{Slot, numbered},
};
use tracing::warn;

use super::error::JobError;
use crate::VolumeDisk;

/// The slots of a node. A check before a promotion runs beside the keeper's jobs.
#[derive(Clone, Debug)]
pub(crate) struct SlotMarks {
    disk: VolumeDisk,
    lock: Arc<Mutex<()>>,
}

impl SlotMarks {
    pub(crate) fn new(disk: VolumeDisk) -> Self {
        Self {
            disk,
            lock: Arc::default(),
        }
    }

    /// The lock for a change of a mark, and for a promotion.
    pub(super) fn lock(&self) -> MutexGuard<'_, ()> {
        self.lock.lock()
    }

    /// Fails if the copy that a promotion would take is damaged. The generation before it is then
    /// the good one, and the operator decides again. Blocks.
    pub(crate) fn check_good_copy(&self, name: &str) -> Result<(), CopyError> {
        self.check_group(name).map_err(|error| error.0)
    }

    fn check_group(&self, name: &str) -> Result<(), JobError> {
        let good = self.disk.good_copy(name)?.unwrap_or_default();
        for member in &good.group {
            if self.mark_damaged(member, |slot| slot.generation.cycle == good.cycle)? {
                return Err(JobError::node(format!(
                    "the standby copy of volume {member} is damaged: its files in {} were changed. `volume ls --all-nodes` shows in a moment whether an older copy is left",
                    self.disk.standby(member)?.display()
                )));
            }
        }
        Ok(())
    }

    /// Marks the damaged ones among the selected slots, and returns whether there was one. Blocks.
    pub(super) fn mark_damaged(
        &self,
        name: &str,
        is_selected: impl Fn(&Slot) -> bool,
    ) -> Result<bool, JobError> {
        let mut has_damage = false;
        for (number, slot) in numbered(&self.disk.slots(name)?) {
            let Some(expected) = slot.fingerprint.filter(|_| is_selected(slot)) else {
                continue;
            };
            let found = self.fingerprint(name, number).unwrap_or_else(|JobError(error)| {
                warn!(volume = name, %error, "cannot check a standby copy; it counts as intact");
                expected
            });
            if found == expected {
                continue;
            }

            // A cycle or a promotion may have taken the slot during the walk.
            let _marks = self.lock();
            if self.disk.slots(name)?[usize::from(number)].as_ref() == Some(slot) {
                warn!(
                    volume = name,
                    slot = number,
                    "a standby copy was changed on this node; a cycle will replace it"
                );
                self.disk.mark_slot(name, number, &slot.damaged())?;
                has_damage = true;
            }
        }
        Ok(has_damage)
    }

    fn fingerprint(&self, name: &str, slot: u8) -> Result<u64, JobError> {
        let data = self.disk.slot_data(name, slot)?;
        Ok(copier::fingerprint(&data, &self.disk.standby(name)?)?.files)
    }
}
