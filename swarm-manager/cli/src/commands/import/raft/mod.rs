//! Reads what dockerd's API never returns from the `swarm` directory of a manager: the values of
//! secrets, and registry logins. The files are only read, and dockerd may be running.
//!
//! All entries of the log count, because the commit index on disk lags behind what clients were
//! told. Removals do not, because only IDs that the API lists are looked up.

mod error;
mod keys;
mod messages;
#[cfg(test)]
mod tests;
mod wal;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use prost::Message;

pub(super) use self::error::Error;
use self::keys::Keys;
use self::messages::{Entry, Snapshot, SnapshotFile, SnapshotMark, State, Store, Transaction};

const LOG: &str = "raft/wal-v3-encrypted";
const SNAPSHOTS: &str = "raft/snap-v3-encrypted";

/// Both by the IDs in Docker.
#[derive(Default)]
pub(super) struct Values {
    pub(super) secrets: BTreeMap<String, Vec<u8>>,
    /// Of every service, as in `X-Registry-Auth`; empty if it has none.
    pub(super) logins: BTreeMap<String, String>,
}

impl Values {
    fn add(&mut self, store: Store) {
        let (secrets, services) = (store.secrets.into_iter(), store.services.into_iter());
        self.secrets.extend(secrets.map(|it| (it.id, it.spec.data)));
        self.logins
            .extend(services.map(|it| (it.id, it.spec.task.container.pull.registry_auth)));
    }
}

/// `unlock_key` is empty without autolock.
pub(super) fn read(directory: &Path, unlock_key: &str) -> Result<Values, Error> {
    let keys = Keys::read(directory, unlock_key)?;
    let log = directory.join(LOG);
    let mut marks = BTreeSet::new();
    wal::each_record(&log, |record| {
        if record.kind == wal::SNAPSHOT {
            marks.insert(decode::<SnapshotMark>(&log, &record.data)?.index);
        }
        Ok(())
    })?;
    let mut values = Values::default();
    let (start, store) = snapshot(&directory.join(SNAPSHOTS), &marks, &keys)?;
    values.add(store);
    let (mut changes, mut last) = (BTreeMap::new(), start);
    wal::each_record(&log, |record| {
        if record.kind != wal::ENTRY {
            return Ok(());
        }
        let entry: Entry = decode(&log, &record.data)?;
        if entry.index > last.saturating_add(1) {
            return Err(Error::damaged(
                &log,
                format!("entry {} is missing", last + 1),
            ));
        }
        // A new leader overwrites the end of the log.
        drop(changes.split_off(&entry.index));
        last = entry.index.max(start);
        // Entries up to the snapshot may have a key that no longer exists.
        if entry.index > start && entry.kind == 0 {
            let mut change = Store::default();
            for action in unseal::<Transaction>(&log, &entry.data, &keys)?.actions {
                change.services.extend(action.service);
                change.secrets.extend(action.secret);
            }
            changes.insert(entry.index, change);
        }
        Ok(())
    })?;
    for change in changes.into_values() {
        values.add(change);
    }
    Ok(values)
}

/// The newest one that the log has a mark of, and its index. A young swarm has none.
fn snapshot(directory: &Path, marks: &BTreeSet<u64>, keys: &Keys) -> Result<(u64, Store), Error> {
    let indexed = wal::files(directory, "snap")?
        .into_iter()
        .filter_map(|path| {
            let (_term, index) = path.file_stem()?.to_str()?.split_once('-')?;
            Some((u64::from_str_radix(index, 16).ok()?, path))
        });
    let Some((index, path)) = indexed.filter(|(index, _)| marks.contains(index)).max() else {
        return Ok((0, Store::default()));
    };
    let file: SnapshotFile = decode(&path, &fs::read(&path).map_err(Error::file(&path))?)?;
    if file.data.is_empty() || crc32c::crc32c(&file.data) != file.crc {
        return Err(Error::damaged(&path, "it has a wrong checksum"));
    }
    let sealed = decode::<Snapshot>(&path, &file.data)?.data;
    Ok((index, unseal::<State>(&path, &sealed, keys)?.store))
}

fn unseal<T: Message + Default>(path: &Path, sealed: &[u8], keys: &Keys) -> Result<T, Error> {
    let plain = keys.open(sealed)?;
    decode(
        path,
        &plain.ok_or_else(|| Error::damaged(path, "the node's keys do not open it"))?,
    )
}

fn decode<T: Message + Default>(path: &Path, bytes: &[u8]) -> Result<T, Error> {
    T::decode(bytes).map_err(|error| Error::damaged(path, error.to_string()))
}
