//! The tasks that get no node while a swarm is recovered from an off-site backup.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    id::TaskId,
    store::Draft,
    types::{Backups, Condition, ConditionKind, Task, Volume},
    volumes::mounted,
};

use super::records;

/// The pending tasks that may get a node. The status of the others says why they wait.
pub(crate) fn without_held(draft: &mut Draft<'_>, mut tasks: Vec<TaskId>) -> Vec<TaskId> {
    if records(draft.cluster()).is_none() {
        return tasks;
    }
    tasks.retain(|id| {
        let task = draft.task(id).filter(|it| it.is_wanted());
        let found = task.zip(records(draft.cluster()));
        let reason = found.and_then(|(task, backups)| reason(draft, backups, task));
        if let Some(reason) = &reason {
            draft.explain_task(id, reason);
        }
        reason.is_none()
    });
    tasks
}

fn reason(draft: &Draft<'_>, backups: &Backups, task: &Task) -> Option<Condition> {
    let waits = |text: &str| Some(Condition::new(ConditionKind::Recovery, text));
    let is_cron = draft
        .service(&task.service)
        .is_some_and(|it| it.cron.is_some());
    match &backups.recovery {
        Some(it) if !it.is_resumed => return waits("waiting for `restore --resume`"),
        Some(_) if is_cron => return waits("waiting for `restore --finish`"),
        Some(_) | None => {}
    }
    if task.spec.local_image.is_some() && backups.images.iter().any(|it| it.is_awaited) {
        return waits("waiting for the images of the backup");
    }
    let mut volumes = mounted(task)
        .into_iter()
        .filter_map(|it| draft.volume(&it.name));
    let awaited = volumes.find(|it| it.awaits_restore)?;
    let text = format!("volume {} {}", awaited.name, lack(awaited));
    Some(Condition::new(ConditionKind::VolumeUnavailable, text))
}

/// Says what an awaited volume waits for.
pub(crate) fn lack(volume: &Volume) -> String {
    let name = &volume.name;
    match (volume.snapshot(), volume.message.as_str()) {
        (None, _) => format!(
            "is not in the backup: begin without its data with `volume adopt --empty {name} NODE`"
        ),
        (Some(_), "") => "waits for its restore".into(),
        (Some(_), obstacle) => format!("cannot be restored yet: {obstacle}"),
    }
}
