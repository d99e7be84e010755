//! `recover --backup`: a backup from the disk of a manager that does not run. It saves the swarm of
//! an only manager whose state is intact, but whose certificate has expired or is lost.

use std::{io, path::Path};

use swarm_disk::Survives;
use swarm_model::autolock::SecretKey;

use super::{RecoverError, plan::plan};
use crate::{
    backup,
    clock::{SystemRandom, now},
    raft::storage::{
        integrity::{IntegrityReport, read_only},
        rebuild::Contents,
        seal::Sealer,
    },
};

/// Writes the backup to a new file, and returns its key. The state is not changed.
pub(super) fn write(
    dir: &Path,
    sealer: &Sealer,
    found: &IntegrityReport,
    output: &Path,
) -> Result<SecretKey, RecoverError> {
    let named = |error: io::Error| io::Error::other(format!("{}: {error}", output.display()));
    if output.symlink_metadata().is_ok() {
        return Err(named(io::ErrorKind::AlreadyExists.into()).into());
    }
    let plan = plan(found, false)?;
    let read = |db: &_| Contents::read_until(db, plan.base.as_ref(), plan.end);
    let store = read_only(dir, sealer, read)?.store;
    if store.cluster().is_none() {
        return Err(RecoverError::NoState(dir.to_owned()));
    }
    let (key, mut bytes) = (SecretKey::random(&mut SystemRandom), Vec::new());
    backup::file::write(&store, &key, now(), |chunk| {
        bytes.extend(chunk);
        Ok(())
    })?;
    swarm_disk::replace(output, &bytes, 0o600, Survives::PowerCut).map_err(named)?;
    Ok(key)
}
