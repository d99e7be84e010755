//! Managers of several releases share a log, and a manager can start with the state that an earlier
//! release left on its disk. `tests/releases/` contains these files of every release, in `raft/`:
//!
//! ```text
//! log.cbor        the log entries in sequence, as the database contains them after decryption
//! refused.json    indexes of the entries whose transactions the store refuses
//! snapshot.cbor   the content of a snapshot of the store after the last entry
//! specs.json      every field of the specifications that users write
//! ```
//!
//! `cargo xtask release-files` writes the files of the current version.

#![expect(clippy::unwrap_used, reason = "tests and their helpers")]

mod log;
mod sleep_and_names;
mod specs;
mod swarm;

use std::{fs, io, path::Path};

use ciborium::Value;
use openraft::EntryPayload;
use swarm_manager_replica::{
    snapshot_encoding::{read_store, write_store},
    types::{Entry, Member, decode, encode},
};
use swarm_model::store::{Store, Transaction};
use swarm_samples::{demands, lost, releases};

/// Applies a log to an empty store. Returns the store and the indexes of the refused entries.
fn replay(log: &[Entry]) -> (Store, Vec<u64>) {
    let mut store = Store::new();
    let mut refused = Vec::new();
    for entry in log {
        let index = entry.log_id.index;
        if let EntryPayload::Normal(command) = &entry.payload
            && store
                .apply(index, command.clone().into_transaction())
                .is_err()
        {
            refused.push(index);
        }
    }
    (store, refused)
}

fn write(dir: &Path) -> io::Result<()> {
    let (log, expected) = log::log();
    let (store, refused) = replay(&log);
    assert_eq!(refused, expected);
    let log = log.iter().map(encode).collect::<io::Result<Vec<_>>>()?;
    fs::write(dir.join("log.cbor"), log.concat())?;
    fs::write(dir.join("refused.json"), serde_json::to_vec(&refused)?)?;
    let mut content = Vec::new();
    write_store(&store, &mut content)?;
    fs::write(dir.join("snapshot.cbor"), content)?;
    let specs = serde_json::to_string_pretty(&specs::all())?;
    fs::write(dir.join("specs.json"), specs + "\n")
}

/// Reads the entries of a file, and checks that each one can be written again without a loss.
fn read_log(path: &Path) -> Vec<Entry> {
    let bytes = fs::read(path).unwrap();
    let mut rest = bytes.as_slice();
    let mut log = Vec::new();
    while !rest.is_empty() {
        let then: Value = ciborium::from_reader(&mut rest).unwrap();
        let entry: Entry = decode(&encode(&then).unwrap()).unwrap();
        let now: Value = decode(&encode(&entry).unwrap()).unwrap();
        let [then, now] = [then, now].map(|value| serde_json::to_value(value).unwrap());
        assert_eq!(lost(&then, &now), None, "entry {}", log.len());
        log.push(entry);
    }
    log
}

#[test]
fn the_log_and_snapshot_of_every_release_still_give_the_same_state() {
    for dir in releases("raft", write).unwrap() {
        let (store, refused) = replay(&read_log(&dir.join("log.cbor")));
        let then: Vec<u64> =
            serde_json::from_slice(&fs::read(dir.join("refused.json")).unwrap()).unwrap();
        assert_eq!(refused, then, "{}", dir.display());
        let snapshot = fs::read(dir.join("snapshot.cbor")).unwrap();
        assert!(
            read_store(snapshot.as_slice()).unwrap() == store,
            "{}",
            dir.display()
        );
    }
}

/// If a missing field were an error, the logs of earlier releases would become unreadable. If an
/// unknown field were one, those of later releases would.
#[test]
fn fields_of_the_log_may_be_missing_or_unknown() {
    let forever = [
        "Advance.id",
        "Advance.progress",
        "Duration.*",
        "Duration.nanos",
        "Duration.secs",
        // An address or a subnet is there whole or not at all.
        "FloatingAddress.address",
        "FloatingAddress.holder",
        "FloatingAddress.network",
        "FloatingAddress.since",
        "GroupMembership.group",
        "GroupMembership.network",
        "Ipv6Allocation.gateway",
        "Ipv6Allocation.range",
        "Ipv6Allocation.subnet",
        "Ipv6Cidr.address",
        "Ipv6Cidr.prefix_len",
        "Put.object",
        "Remove.id",
    ];
    assert_eq!(Vec::from_iter(demands::<Transaction>().unwrap()), forever);
    assert!(demands::<Member>().unwrap().is_empty());
}
