//! Finds the slots whose files have changed since their cycle, by their fingerprints.

use std::{fs::File, sync::Arc, time::Duration};

use anyhow::ensure;
use swarm_agent_core::volumes::standby::{Slot, numbered};
use swarm_agent_executor::{VolumeDisk, copier};
use swarm_model::volumes::is_name;
use tokio::{task::spawn_blocking, time::timeout};
use tracing::warn;

use super::super::Volumes;
use crate::worker::WorkerContext;

/// An agent call ends after 30 s, and a copy of very many files must still be promoted.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

fn fingerprint(disk: &VolumeDisk, name: &str, slot: u8) -> anyhow::Result<u64> {
    Ok(copier::fingerprint(&disk.slot_data(name, slot)?, &disk.standby(name)?)?.files)
}

/// The fingerprint for a slot's mark. The sync keeps a power cut from changing any time in it.
pub(super) fn durable_fingerprint(disk: &VolumeDisk, name: &str, slot: u8) -> anyhow::Result<u64> {
    rustix::fs::syncfs(File::open(disk.slot_data(name, slot)?)?)?;
    fingerprint(disk, name, slot)
}

/// Marks the damaged ones among the selected slots, and returns whether there was one. Blocks.
pub(super) fn mark_damaged(
    volumes: &Volumes,
    name: &str,
    is_selected: impl Fn(&Slot) -> bool,
) -> anyhow::Result<bool> {
    let (disk, assigned, mut has_damage) = (&volumes.disk, volumes.assigned(name), false);
    for (number, slot) in numbered(&disk.slots(name)?) {
        let Some(expected) = slot.fingerprint.filter(|_| is_selected(slot)) else {
            continue;
        };
        let found = fingerprint(disk, name, number).unwrap_or_else(|error| {
            warn!(volume = name, %error, "cannot check a standby copy; it counts as intact");
            expected
        });
        // A cycle or a promotion may have taken the slot during the walk.
        let _disk = assigned.as_ref().map(|it| it.disk.blocking_lock());
        if found != expected && disk.slots(name)?[usize::from(number)].as_ref() == Some(slot) {
            warn!(
                volume = name,
                slot = number,
                "a standby copy was changed on this node; a cycle will replace it"
            );
            disk.mark_slot(name, number, &slot.damaged())?;
            has_damage = true;
        }
    }
    Ok(has_damage)
}

/// Fails if the copy that a promotion would take is damaged. The generation before it is then the
/// good one, and the operator decides again.
pub(crate) async fn check_standby(host: &Arc<WorkerContext>, name: &str) -> anyhow::Result<()> {
    if !is_name(name) {
        return Ok(());
    }
    let (host, own) = (Arc::clone(host), name.to_owned());
    let check = spawn_blocking(move || check_group(&host.volumes, &own));
    let Ok(checked) = timeout(CHECK_TIMEOUT, check).await else {
        warn!(
            volume = name,
            "cannot check a standby copy in time; it counts as intact"
        );
        return Ok(());
    };
    checked?
}

fn check_group(volumes: &Volumes, name: &str) -> anyhow::Result<()> {
    let good = volumes.disk.good_copy(name)?.unwrap_or_default();
    for member in &good.group {
        ensure!(
            !mark_damaged(volumes, member, |it| it.generation.cycle == good.cycle)?,
            "the standby copy of volume {member} is damaged: its files in {} were changed. `volume ls --all-nodes` shows in a moment whether an older copy is left",
            volumes.disk.standby(member)?.display()
        );
    }
    Ok(())
}
