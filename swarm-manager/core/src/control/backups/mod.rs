//! The requests about off-site backups. `outcomes` stores the results of jobs, `recovery` prepares a
//! restored swarm, and `report` and `uncovered` make the lists of `backup ls`.

mod outcomes;
mod recovery;
mod report;
mod uncovered;

use alloc::format;

use swarm_model::{
    error::{Code, ControlError},
    labels::backup::SCHEDULE,
    requests::BackupChange,
    store::{Draft, Store, Transaction},
    time::Timestamp,
    types::{Backups, RestoreOrder, VolumeRestore},
    volumes::is_name,
};

use super::volume::{check_not_of_plugin, refused};
use crate::volumes::backups::{put, records, release, renew_incarnation, restores, settings};
pub use outcomes::take_backup_outcome;
pub use recovery::recover;
pub use report::backup_report;

/// A rehearsal's snapshots would be the latest ones of the swarm that still lives.
const SHARES_STORE: &str = "backups are off since the restore, because they would go to the store of the swarm that made the backup: if that one is gone, run `restore --finish`";

/// Returns the number of a new restore, or else that of the last run that has begun.
pub fn change_backups(
    store: &Store,
    change: &BackupChange,
    now: Timestamp,
) -> Result<(u64, Transaction), ControlError> {
    let mut draft = Draft::new(store, now);
    let mut backups = records(store.cluster()).cloned().unwrap_or_default();
    let mut number = backups.run.number;
    let is_off = settings(store).is_none();
    match change {
        BackupChange::Run { .. } | BackupChange::Restore(_) if is_off => {
            return Err(refused(format!(
                "off-site backups are off: no secret has the label {SCHEDULE}"
            )));
        }
        BackupChange::Run { is_forced } => {
            check_resumed(&backups)?;
            if backups.recovery.is_some() && backups.is_paused {
                return Err(refused(SHARES_STORE.into()));
            }
            (backups.is_requested, backups.is_paused) = (true, false);
            if *is_forced && backups.run.has_rival {
                // The volumes that have shrunk need a confirmation of their own.
                renew_incarnation(&mut backups, now);
            } else {
                backups.is_forced |= is_forced;
            }
        }
        BackupChange::Restore(request) => {
            let restore = new_restore(&draft, &backups, request)?;
            number = restore.number;
            backups.restores.push(restore);
        }
        BackupChange::Resume => resume(store, &mut backups)?,
        BackupChange::Finish => {
            check_resumed(&backups)?;
            // A node that has rejoined may have ended the hold already.
            if backups.recovery.is_none() && backups.incarnation == 0 {
                return Err(refused("this swarm was not restored from a backup".into()));
            }
            release(&mut backups);
        }
    }
    put(&mut draft, backups);
    Ok((number, draft.into_transaction()))
}

fn not_restored() -> ControlError {
    refused("this swarm is not being restored from an off-site backup".into())
}

fn check_resumed(backups: &Backups) -> Result<(), ControlError> {
    if backups.recovery.as_ref().is_none_or(|it| it.is_resumed) {
        return Ok(());
    }
    let text = "the restored swarm does not have its volumes yet: run `restore --resume` first";
    Err(refused(text.into()))
}

/// Lets a recovery go on, and repeats what has failed in it.
fn resume(store: &Store, backups: &mut Backups) -> Result<(), ControlError> {
    match &mut backups.recovery {
        Some(recovery) => recovery.is_resumed = true,
        None if store.volumes().any(restores::is_fetchable) => {}
        None => return Err(not_restored()),
    }
    (backups.restores).retain(|it| it.is_pending() || !it.is_automatic);
    for image in backups
        .images
        .iter_mut()
        .filter(|it| !it.snapshot.is_empty())
    {
        image.is_awaited |= !core::mem::take(&mut image.error).is_empty();
    }
    Ok(())
}

fn new_restore(
    draft: &Draft<'_>,
    backups: &Backups,
    request: &RestoreOrder,
) -> Result<VolumeRestore, ControlError> {
    let restore = restores::new(backups, request.clone(), draft.now());
    let name = restore.names()[0];
    if let Some(invalid) = [&request.volume, name].into_iter().find(|it| !is_name(it)) {
        let text = format!("{invalid:?} is not the name of a volume");
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    if request.new_name == request.volume {
        let text = "--as needs another name than the volume's own";
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    check_not_of_plugin(draft.base(), name)?;
    let pending = || backups.restores.iter().filter(|it| it.is_pending());
    if pending().any(|it| it.names().contains(&name)) {
        return Err(refused(format!("volume {name} is being restored already")));
    }
    if pending().count() >= restores::MAX_RESTORES {
        return Err(refused(
            "too many restores are under way: wait for one to end".into(),
        ));
    }
    restores::conflict(draft, &restore).map_or(Ok(restore), |it| Err(refused(it)))
}
