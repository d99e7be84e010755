//! Tests of the command with damaged states.

use std::{fs, path::Path};

use clap::Parser as _;
use redb::Database;

use super::{RecoverArgs, run};
use crate::raft::storage::{
    LOG, META, StateDb, database_file,
    tests::fixture::{NODE, fill},
};

/// Runs the command. Returns whether the state is intact and the output, or else the error.
fn recover(dir: &Path, flags: &[&str]) -> Result<(bool, String), String> {
    let state = dir.display().to_string();
    let certificates = dir.join("certificates").display().to_string();
    let fixed = [
        "recover",
        "--state-dir",
        &state,
        "--certificates",
        &certificates,
    ];
    let args = RecoverArgs::parse_from(fixed.iter().chain(flags));
    let mut output = Vec::new();
    let intact =
        run(&args, &mut std::io::empty(), &mut output).map_err(|error| error.to_string())?;
    Ok((intact, String::from_utf8(output).unwrap()))
}

fn damage_entry(dir: &Path, index: u64) {
    let database = Database::open(database_file(dir)).unwrap();
    let txn = database.begin_write().unwrap();
    txn.open_table(LOG)
        .unwrap()
        .insert(index, b"rubbish".as_slice())
        .unwrap();
    txn.commit().unwrap();
}

fn damage_meta(dir: &Path, name: &str) {
    let database = Database::open(database_file(dir)).unwrap();
    let txn = database.begin_write().unwrap();
    txn.open_table(META)
        .unwrap()
        .insert(name, b"rubbish".as_slice())
        .unwrap();
    txn.commit().unwrap();
}

fn snapshot_file(dir: &Path) -> std::path::PathBuf {
    let mut files = fs::read_dir(dir.join("snapshots")).unwrap();
    files.next().unwrap().unwrap().path()
}

#[test]
fn an_intact_state_is_shown_and_not_changed() {
    let dir = tempfile::tempdir().unwrap();
    fill(dir.path());
    let before = fs::read(database_file(dir.path())).unwrap();
    let (intact, text) = recover(dir.path(), &[]).unwrap();
    assert!(intact, "{text}");
    for expected in [
        "raft number 7, node 0123456789abcdefghijklmno, reached at 10.0.0.1:2377",
        "term 5, for raft number 7",
        "entries 13 to 14, purged up to 12",
        "up to entry 14",
        "(this one)",
        "0 services, 0 tasks, 13 networks at entry 14",
        "every record and every snapshot is sound",
    ] {
        assert!(text.contains(expected), "{expected:?} in {text}");
    }
    assert!(fs::read(database_file(dir.path())).unwrap() == before);
    let running = StateDb::open(dir.path()).unwrap();
    let refused = recover(dir.path(), &[]).unwrap_err();
    assert!(refused.contains("another process uses it"), "{refused}");
    drop(running);
    let empty = tempfile::tempdir().unwrap();
    let refused = recover(empty.path(), &[]).unwrap_err();
    assert!(refused.contains("no manager's state"), "{refused}");
}

#[test]
fn damaged_entries_that_a_snapshot_contains_are_repaired_without_loss() {
    let dir = tempfile::tempdir().unwrap();
    fill(dir.path());
    damage_entry(dir.path(), 13);
    let (intact, text) = recover(dir.path(), &[]).unwrap();
    assert!(!intact && text.contains("log/13 is damaged"), "{text}");
    let (intact, text) = recover(dir.path(), &["--repair"]).unwrap();
    assert!(
        intact && text.contains("dropped entries up to 14"),
        "{text}"
    );
    StateDb::open(dir.path()).unwrap();
}

#[test]
fn a_damaged_tail_is_dropped_only_with_consent() {
    let dir = tempfile::tempdir().unwrap();
    fill(dir.path());
    // two entries after the snapshot
    let db = StateDb::open(dir.path()).unwrap();
    let entries = [15, 16].map(crate::raft::storage::tests::fixture::entry);
    db.append(&entries).unwrap();
    drop(db);
    damage_entry(dir.path(), 16);
    let refused = recover(dir.path(), &["--repair"]).unwrap_err();
    assert!(
        refused.contains("entry 16 of the log is damaged"),
        "{refused}"
    );
    assert!(refused.contains("--truncate-corrupt-tail"), "{refused}");
    let (intact, text) = recover(dir.path(), &["--truncate-corrupt-tail"]).unwrap();
    assert!(
        intact && text.contains("dropped the log from entry 16 on"),
        "{text}"
    );
    assert!(text.contains("14 networks at entry 15"), "{text}");
}

#[test]
fn damaged_records_or_snapshots_require_a_new_cluster() {
    let dir = tempfile::tempdir().unwrap();
    fill(dir.path());
    damage_meta(dir.path(), "vote");
    let refused = recover(dir.path(), &["--repair"]).unwrap_err();
    assert!(refused.contains("own records are damaged"), "{refused}");
    // The snapshot of the sample state contains no cluster object, so no cluster can be made from
    // it.
    let refused = recover(dir.path(), &["--force-new-cluster"]).unwrap_err();
    assert!(refused.contains("holds no cluster"), "{refused}");

    let dir = tempfile::tempdir().unwrap();
    fill(dir.path());
    fs::write(snapshot_file(dir.path()), b"rubbish").unwrap();
    let refused = recover(dir.path(), &["--repair"]).unwrap_err();
    assert!(
        refused.contains("no readable snapshot and log fit together"),
        "{refused}"
    );

    let dir = tempfile::tempdir().unwrap();
    fill(dir.path());
    fs::write(database_file(dir.path()), vec![0x5a; 9000]).unwrap();
    let (intact, text) = recover(dir.path(), &[]).unwrap();
    assert!(
        !intact && text.contains("cannot be repaired in place"),
        "{text}"
    );
    let refused = recover(dir.path(), &["--force-new-cluster"]).unwrap_err();
    assert!(refused.contains("database cannot be read"), "{refused}");
}

/// A state with a log and no snapshot becomes a cluster with one manager, which gets a new Raft ID.
#[test]
fn a_cluster_with_one_manager_is_made_from_the_readable_entries() {
    let dir = tempfile::tempdir().unwrap();
    let db = StateDb::open(dir.path()).unwrap();
    let entries: Vec<_> = (0..6)
        .map(crate::raft::storage::tests::fixture::entry)
        .collect();
    db.append(&entries).unwrap();
    drop(db);
    damage_meta(dir.path(), "member");
    damage_entry(dir.path(), 5);
    let refused = recover(dir.path(), &["--force-new-cluster"]).unwrap_err();
    assert!(refused.contains("entry 5"), "{refused}");
    let flags = ["--truncate-corrupt-tail", "--force-new-cluster"];
    let refused = recover(dir.path(), &flags).unwrap_err();
    assert!(refused.contains("which node this is"), "{refused}");
    let db_member = crate::raft::storage::tests::fixture::this_member();
    let sealer = crate::raft::storage::seal::Sealer::open(dir.path(), false, None).unwrap();
    let database = Database::open(database_file(dir.path())).unwrap();
    let db = StateDb::of(database, dir.path(), sealer).unwrap();
    db.put_meta(crate::raft::storage::key::MEMBER, &db_member)
        .unwrap();
    drop(db);
    let (intact, text) = recover(dir.path(), &flags).unwrap();
    assert!(
        intact && text.contains("made a cluster with one manager"),
        "{text}"
    );
    assert!(text.contains(NODE) && text.contains("4 networks"), "{text}");
    assert!(text.contains("1 nodes"), "{text}");
    let after = StateDb::open(dir.path()).unwrap();
    assert_eq!(after.entries(0, u64::MAX).unwrap(), []);
}

#[test]
fn a_backup_is_made_from_a_state_without_its_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let db = StateDb::open(dir.path()).unwrap();
    let member = crate::raft::storage::tests::fixture::this_member();
    db.put_meta(crate::raft::storage::key::MEMBER, &member)
        .unwrap();
    let entries: Vec<_> = (0..6)
        .map(crate::raft::storage::tests::fixture::entry)
        .collect();
    db.append(&entries).unwrap();
    let expected = crate::raft::storage::rebuild::Contents::read(&db)
        .unwrap()
        .store;
    drop(db);
    let file = dir.path().join("backup");
    let flags = ["--backup", file.to_str().unwrap()];
    let (_, text) = recover(dir.path(), &flags).unwrap();
    let key = text.split_whitespace().last().unwrap().parse().unwrap();
    let refused = recover(dir.path(), &flags).unwrap_err();
    assert!(refused.contains("already exists"), "{refused}");
    let bytes = fs::read(&file).unwrap();
    let store = crate::backup::file::read(bytes.as_slice(), &key).unwrap();
    assert!(store.objects().eq(expected.objects()));
}
