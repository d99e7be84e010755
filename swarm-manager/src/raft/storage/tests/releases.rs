//! Tests that a manager can start with the state directory of every earlier release.
//! `tests/releases/VERSION/manager/` contains such a directory with its keys, made by
//! [`fixture::fill`].

use std::path::Path;

use swarm_model::{autolock::KeyRing, types::RemovedNodes};
use swarm_samples::{demands, releases, releases_and_present};

use super::{
    corruption::copy,
    fixture::{self, Expected},
};
use crate::raft::storage::{StateDb, ThisMember, key, snapshot::FileInfo};

#[test]
fn the_state_directory_of_every_release_is_read_correctly() {
    let steps = fixture::steps();
    let expected = steps.iter().fold(Expected::default(), |before, step| {
        fixture::after(&before, step)
    });
    let write = |dir: &Path| {
        fixture::fill(dir);
        Ok(())
    };
    for release in releases("manager", write).unwrap() {
        let dir = copy(&release);
        let db = StateDb::open(dir.path()).unwrap();
        let place = release.display();
        assert_eq!(fixture::observe(&db).unwrap(), expected, "{place}");
        let member: Option<ThisMember> = db.meta(key::MEMBER).unwrap();
        assert_eq!(member, Some(fixture::this_member()), "{place}");
    }
}

/// The newest entries of a running manager are only in its journal.
#[test]
fn the_journal_of_every_release_keeps_its_entries() {
    let entries: Vec<_> = (2..6).map(fixture::entry).collect();
    let write = |dir: &Path| {
        let db = fixture::open_with_journal(dir);
        db.append(&[fixture::entry(0), fixture::entry(1)])?;
        db.append(&entries).map(drop)
    };
    let present = tempfile::tempdir().unwrap();
    for release in releases_and_present("journal", present.path(), write).unwrap() {
        let dir = copy(&release);
        let db = StateDb::open(dir.path()).unwrap();
        let read = db.entries(2, u64::MAX).unwrap();
        assert_eq!(read, entries, "{}", release.display());
    }
}

/// Only the fields that the first release wrote are required. Every other field needs a default.
#[test]
fn fields_that_later_releases_added_to_the_records_may_be_missing() {
    let member = [
        "ThisMember.listen_addr",
        "ThisMember.member",
        "ThisMember.raft_id",
    ];
    let file = ["chunks", "id", "key", "sha256", "size_bytes"];
    let file = file.map(|field| format!("FileInfo.{field}"));
    assert_eq!(Vec::from_iter(demands::<ThisMember>().unwrap()), member);
    assert_eq!(Vec::from_iter(demands::<FileInfo>().unwrap()), file);
    let keys = ["NamedKey.id", "NamedKey.key"];
    assert_eq!(Vec::from_iter(demands::<KeyRing>().unwrap()), keys);
    assert!(demands::<RemovedNodes>().unwrap().is_empty());
}
