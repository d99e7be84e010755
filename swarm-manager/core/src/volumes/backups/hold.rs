//! The hold of a restored swarm. It may be a rehearsal beside the swarm that made the backup, so it
//! leaves the ingress addresses, the cron jobs, the shares with a single writer and the off-site store
//! to that one. A recovery from that store also holds the tasks that lack their data.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    id::TaskId,
    labels::ingress_address::addresses,
    store::{Draft, Store},
    time::Timestamp,
    types::{BackupPhase, Backups, Condition, ConditionKind, NodeState, Recovery, Task, Volume},
    volumes::{mounted, prototype},
};

use super::{records, restores::is_fetchable, settings};
use crate::volumes::{epoch_at, writes_to_share};

/// The records of a swarm that is restored from the state in `store`.
pub(crate) fn hold_restored(store: &Store, now: Timestamp) -> Backups {
    let mut backups = records(store.cluster()).cloned().unwrap_or_default();
    renew_incarnation(&mut backups, now);
    backups.is_paused = true;
    backups.is_requested = false;
    backups.run.phase = BackupPhase::Idle;
    backups.run.failures = 0;
    backups.restores.clear();

    let earlier = backups.recovery.take();
    backups.recovery = (earlier.is_some() || has_something_to_hold(store)).then(|| Recovery {
        is_resumed: earlier.is_none_or(|recovery| recovery.is_resumed),
        former_nodes: store.nodes().map(|node| node.id.clone()).collect(),
    });
    backups
}

fn has_something_to_hold(store: &Store) -> bool {
    let labels = store
        .cluster()
        .map(|cluster| &cluster.spec.annotations.labels);
    let mut all = labels.into_iter().flat_map(addresses).flatten();

    let draft = Draft::new(store, Timestamp::default());
    all.next().is_some()
        || store
            .services()
            .any(|service| writes_to_share(&draft, &prototype(service, 1)))
        || settings(store).is_some()
        || store.services().any(|service| service.cron.is_some())
}

/// Begins an incarnation, which inherits the snapshots of all runs so far. The clock of an earlier
/// leader may have been ahead.
pub(crate) fn renew_incarnation(backups: &mut Backups, now: Timestamp) {
    let known = backups.incarnation.max(backups.run.number);
    backups.incarnation = known.saturating_add(1).max(epoch_at(now));
}

/// Ends the hold, and requests the run that it has kept back.
pub(crate) fn release(backups: &mut Backups) {
    backups.recovery = None;
    backups.is_requested |= core::mem::take(&mut backups.is_paused) && !backups.secret.is_empty();
}

/// Ends the hold once a former node has rejoined, and nothing is left to fetch.
pub(super) fn release_if_real(draft: &Draft<'_>, backups: &mut Backups) {
    let Some(recovery) = backups
        .recovery
        .as_ref()
        .filter(|recovery| recovery.is_resumed)
    else {
        return;
    };
    let mut former = recovery.former_nodes.iter().filter_map(|id| draft.node(id));
    let has_rejoined = former.any(|node| node.status.state == NodeState::Ready);

    let mut saved = backups
        .images
        .iter()
        .filter(|image| !image.snapshot.is_empty());
    let lacks_image = saved.any(|image| image.is_awaited || !image.error.is_empty());
    if has_rejoined && !lacks_image && !draft.volumes().any(is_fetchable) {
        release(backups);
    }
}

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
        Some(_) if is_cron || writes_to_share(draft, task) => {
            return waits("waiting for `restore --finish`");
        }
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
