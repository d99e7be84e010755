//! After a change of the data key: finds out which keys the values on disk are encrypted with, and
//! encrypts them with the new one. The files of snapshots have their own keys, which are stored as
//! values in the database.

use std::io;

use redb::{ReadableDatabase as _, ReadableTable as _};
use swarm_model::autolock::KeyId;

use super::{
    LOG, META, StateDb, log_context, meta_context, put,
    seal::{KeyIds, key_of},
};

/// Maximal number of values per transaction, so that Raft's own writes wait only briefly.
const BATCH: usize = 128;

impl StateDb {
    /// The data keys that values on disk are encrypted with. `None` while a write still uses
    /// earlier keys.
    pub(crate) fn keys_in_use(&self) -> io::Result<Option<KeyIds>> {
        if !self.sealer.is_settled() {
            return Ok(None);
        }
        self.flush_journal(u64::MAX)?;
        let txn = self.database.begin_read().map_err(io::Error::other)?;
        let mut ids = KeyIds::new();
        let log = txn.open_table(LOG).map_err(io::Error::other)?;
        for item in log.iter().map_err(io::Error::other)? {
            let (_, sealed) = item.map_err(io::Error::other)?;
            ids.extend(key_of(sealed.value()));
        }
        let meta = txn.open_table(META).map_err(io::Error::other)?;
        for item in meta.iter().map_err(io::Error::other)? {
            let (_, sealed) = item.map_err(io::Error::other)?;
            ids.extend(key_of(sealed.value()));
        }
        Ok(Some(ids))
    }

    /// Encrypts all values that use another key with the first data key, in batches that are synced
    /// one by one. It can be interrupted at any time, because every value contains the identifier
    /// of its key.
    pub(crate) fn reseal(&self) -> io::Result<()> {
        while self.reseal_meta()? || self.reseal_log()? {}
        Ok(())
    }

    /// Removes what the journal still has of values that the database has taken over.
    pub(crate) fn erase_stale_records(&self) -> io::Result<()> {
        self.journal().erase_stale(self.dir())
    }

    fn reseal_log(&self) -> io::Result<bool> {
        let keys = self.sealer.keys();
        self.write(|log, _| {
            let mut old = Vec::new();
            for item in log.iter().map_err(io::Error::other)? {
                let (index, sealed) = item.map_err(io::Error::other)?;
                if is_older(sealed.value(), keys.first()) {
                    let context = log_context(index.value());
                    old.push((index.value(), keys.unseal(&context, sealed.value())?));
                }
                if old.len() == BATCH {
                    break;
                }
            }
            for (index, plain) in &old {
                put(log, index, &keys.seal(&log_context(*index), plain)?)?;
            }
            Ok(!old.is_empty())
        })
    }

    fn reseal_meta(&self) -> io::Result<bool> {
        let keys = self.sealer.keys();
        self.write(|_, meta| {
            let mut found = None;
            for item in meta.iter().map_err(io::Error::other)? {
                let (name, sealed) = item.map_err(io::Error::other)?;
                if is_older(sealed.value(), keys.first()) {
                    let context = meta_context(name.value());
                    let plain = keys.unseal(&context, sealed.value())?;
                    found = Some((name.value().to_owned(), keys.seal(&context, &plain)?));
                    break;
                }
            }
            if let Some((name, sealed)) = &found {
                put(meta, name.as_str(), sealed)?;
            }
            Ok(found.is_some())
        })
    }
}

fn is_older(sealed: &[u8], first: Option<KeyId>) -> bool {
    key_of(sealed) != first
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use swarm_model::autolock::{KeyRing, ManagerLock, SecretKey};

    use super::*;
    use crate::{clock::SystemRandom, raft::storage::tests::fixture};

    fn renewed(ring: &KeyRing) -> KeyRing {
        ring.renewed(&mut SystemRandom)
    }

    /// Values that were encrypted with three successive keys are all encrypted with the last one,
    /// and none is lost. The unlock key that opens the state changes as well.
    #[test]
    fn all_values_are_encrypted_with_the_new_key_and_can_be_read() {
        let dir = tempfile::tempdir().unwrap();
        let lock = ManagerLock {
            version: 1,
            key: Some(SecretKey::random(&mut SystemRandom)),
        };
        {
            let db = StateDb::open(dir.path()).unwrap();
            for generation in 0..3 {
                let name = format!("value {generation}");
                db.put_meta(&name, &generation).unwrap();
                let (_, ring) = db.sealer().held();
                db.sealer().replace(lock.clone(), renewed(&ring)).unwrap();
            }
            assert_eq!(db.keys_in_use().unwrap().unwrap().len(), 3);
            db.reseal().unwrap();
            let first = db.sealer().keys().first();
            let used = db.keys_in_use().unwrap().unwrap();
            assert_eq!(used.into_iter().collect::<Vec<_>>(), Vec::from_iter(first));
        }
        assert!(StateDb::open(dir.path()).is_err());
        let db = StateDb::unlock(dir.path(), lock.key.as_ref()).unwrap();
        for generation in 0..3 {
            let name = format!("value {generation}");
            assert_eq!(db.meta::<u64>(&name).unwrap(), Some(generation));
        }
    }

    #[test]
    fn a_key_is_in_use_while_only_the_journal_has_a_value_with_it() {
        let dir = tempfile::tempdir().unwrap();
        let db = fixture::open_with_journal(dir.path());
        db.append(&[fixture::entry(0)]).unwrap();
        let (lock, ring) = db.sealer().held();
        db.sealer().replace(lock, renewed(&ring)).unwrap();
        db.append(&[fixture::entry(1)]).unwrap();
        assert_eq!(db.keys_in_use().unwrap().unwrap().len(), 2);
    }

    /// A read sees the values as they were when it began, so it needs the keys of that time,
    /// whatever happens to them meanwhile.
    #[test]
    fn values_are_read_while_their_keys_are_replaced_and_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let db = fixture::open_with_journal(dir.path());
        for index in 1..100 {
            db.append(&[fixture::entry(index)]).unwrap();
        }
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    assert_eq!(db.entries(1, 100)?.len(), 99);
                    assert_eq!(db.last_entry()?.unwrap().log_id.index, 99);
                    assert_eq!(db.meta::<u64>("nothing")?, None);
                }
                io::Result::Ok(())
            });
            for _ in 0..20 {
                let (lock, ring) = db.sealer().held();
                db.sealer().replace(lock.clone(), renewed(&ring)).unwrap();
                db.reseal().unwrap();
                let ring = db.sealer().held().1;
                let older = ring.data[1..].iter().map(|key| key.id).collect();
                let newest = ring.without(&older, &KeyIds::new());
                db.sealer().replace(lock, newest).unwrap();
            }
            done.store(true, Ordering::Relaxed);
            reader.join().unwrap().unwrap();
        });
    }
}
