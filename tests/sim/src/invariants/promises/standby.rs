//! A standby copy that can be promoted is a state that its volume has had, and no acknowledged
//! write that such a copy has had vanishes from all disks.

use std::collections::{BTreeMap, BTreeSet};

use swarm_agent_core::volumes::standby::SlotState;
use swarm_model::id::NodeId;

use super::Count;
use crate::{
    invariants::volume_writes_stay::Acknowledged,
    storage::volumes::{VolumeDisk, Writes},
};

#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// The states of each volume at its freezes.
    frozen: BTreeMap<String, BTreeSet<Writes>>,
    /// The acknowledged writes that complete copies have had.
    copied: BTreeMap<String, Writes>,
}

impl Copies {
    pub(crate) fn note_freeze(&mut self, volume: &str, writes: &Writes) {
        self.frozen
            .entry(volume.to_owned())
            .or_default()
            .insert(writes.clone());
    }

    /// Checks that a copy has the state of its volume at some freeze.
    pub(crate) fn check_frozen(
        &self,
        what: &str,
        name: &str,
        writes: &Writes,
    ) -> Result<(), String> {
        let states = self.frozen.get(name);
        if states.is_some_and(|states| states.contains(writes)) {
            return Ok(());
        }
        Err(format!("{what} is no state that volume {name} has had"))
    }

    pub(crate) fn check(
        &mut self,
        acknowledged: &Acknowledged,
        disks: &BTreeMap<&NodeId, &VolumeDisk>,
        count: Count<'_>,
    ) -> Result<(), String> {
        let slots = disks.values().flat_map(|disk| &disk.standby);
        let complete = slots.filter(|(_, it)| it.0.state != SlotState::Incomplete);
        let complete: Vec<_> = complete.map(|(key, it)| (&key.0, &it.1.visible)).collect();
        let promoted = disks.values().flat_map(|disk| &disk.promoted);
        for (name, writes) in promoted
            .map(|it| (&it.0, &it.1))
            .chain(complete.iter().copied())
        {
            self.check_frozen("a standby copy", name, writes)?;
            let copied = self.copied.entry(name.clone()).or_default();
            if !writes.is_subset(copied) {
                count("standby copies");
                copied.extend(
                    acknowledged
                        .get(name)
                        .into_iter()
                        .flat_map(|it| it.intersection(writes)),
                );
            }
        }
        for (name, copied) in &self.copied {
            let own = complete.iter().filter(|it| it.0 == name).map(|it| it.1);
            let all: Vec<&Writes> = own
                .chain(disks.values().flat_map(|it| it.contents(name)))
                .collect();
            if !copied
                .iter()
                .all(|write| all.iter().any(|it| it.contains(write)))
            {
                return Err(format!(
                    "the last copy of a write to volume {name} was deleted"
                ));
            }
        }
        Ok(())
    }
}
