//! Directories that no running dockerd would leave at the right moment. `tests/netns` reads real
//! ones.

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use crypto_secretbox::XSalsa20Poly1305;
use crypto_secretbox::aead::{Aead as _, KeyInit as _};
use tempfile::TempDir;

use super::messages::{Action, Envelope, Record, Secret, SecretSpec};
use super::*;

const UNLOCK: u8 = 1;
const DATA: u8 = 2;
const PENDING: u8 = 3;

fn seal(key: u8, plain: &[u8]) -> Vec<u8> {
    let cipher = XSalsa20Poly1305::new(&[key; 32].into());
    let envelope = Envelope {
        algorithm: keys::SECRETBOX,
        data: cipher.encrypt(&[7; 24].into(), plain).unwrap(),
        nonce: vec![7; 24],
    };
    envelope.encode_to_vec()
}

fn secret(id: &str) -> Secret {
    let data = id.as_bytes().to_vec();
    Secret {
        id: id.to_owned(),
        spec: SecretSpec { data },
    }
}

fn entry_of(index: u64, data: Vec<u8>) -> (i64, Vec<u8>) {
    (
        wal::ENTRY,
        Entry {
            kind: 0,
            index,
            data,
        }
        .encode_to_vec(),
    )
}

fn entry(index: u64, key: u8, id: &str) -> (i64, Vec<u8>) {
    let actions = vec![Action {
        service: None,
        secret: Some(secret(id)),
    }];
    entry_of(index, seal(key, &Transaction { actions }.encode_to_vec()))
}

/// A directory with a log of these files.
fn directory(files: &[&[(i64, Vec<u8>)]]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for part in ["certificates", LOG, SNAPSHOTS] {
        fs::create_dir_all(root.path().join(part)).unwrap();
    }
    let [key, pending] = [DATA, PENDING].map(|it| BASE64_STANDARD.encode(seal(UNLOCK, &[it; 32])));
    let pem = format!("raft-dek: {key}\nraft-dek-pending: {pending}\n");
    fs::write(root.path().join(keys::KEY_FILE), pem).unwrap();
    let mut crc = 0;
    for (number, records) in files.iter().enumerate() {
        let mut bytes = Vec::new();
        for (kind, data) in [(wal::CRC, Vec::new())].iter().chain(*records).cloned() {
            crc = crc32c::crc32c_append(crc, &data);
            let record = Record { kind, crc, data }.encode_to_vec();
            let padding = record.len().next_multiple_of(8) - record.len();
            bytes.extend((record.len() as u64 | (0x80 | padding as u64) << 56).to_le_bytes());
            bytes.extend(record.into_iter().chain(vec![0; padding]));
        }
        bytes.extend([0; 100]);
        fs::write(root.path().join(format!("{LOG}/{number}.wal")), bytes).unwrap();
    }
    root
}

fn read_with(root: &TempDir, unlock: u8) -> Result<String, String> {
    let key = format!("SWMKEY-1-{}", BASE64_STANDARD_NO_PAD.encode([unlock; 32]));
    let values = read(root.path(), &key).map_err(|error| error.to_string())?;
    Ok(String::from_utf8(values.secrets.into_values().flatten().collect()).unwrap())
}

#[track_caller]
fn assert_refused(root: &TempDir, reason: &str) {
    let error = read_with(root, UNLOCK).unwrap_err();
    assert!(error.contains(reason), "{error}");
}

fn edit(root: &TempDir, file: u8, change: impl FnOnce(&mut Vec<u8>)) {
    let path = root.path().join(format!("{LOG}/{file}.wal"));
    let mut bytes = fs::read(&path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_new_leader_replaces_the_end_of_the_log_and_both_keys_of_a_rotation_work() {
    let first = [
        entry(1, DATA, "a"),
        entry(2, DATA, "x"),
        entry(3, DATA, "y"),
    ];
    let root = directory(&[&first, &[entry(2, PENDING, "b")]]);
    assert_eq!(read_with(&root, UNLOCK).unwrap(), "ab");
    assert!(read_with(&root, 9).unwrap_err().contains("unlock key"));
}

#[test]
fn only_a_marked_snapshot_counts_and_the_entries_in_it_are_not_opened() {
    let mark = (wal::SNAPSHOT, SnapshotMark { index: 1 }.encode_to_vec());
    let root = directory(&[&[entry(1, 9, "old key"), mark, entry(2, DATA, "b")]]);
    assert_refused(&root, "keys do not open it");
    for (index, id) in [(1, "a"), (2, "unmarked")] {
        let store = Store {
            services: Vec::new(),
            secrets: vec![secret(id)],
        };
        let data = seal(DATA, &State { store }.encode_to_vec());
        let data = Snapshot { data }.encode_to_vec();
        let file = SnapshotFile {
            crc: crc32c::crc32c(&data),
            data,
        };
        let path = root.path().join(format!("{SNAPSHOTS}/01-0{index}.snap"));
        fs::write(path, file.encode_to_vec()).unwrap();
    }
    assert_eq!(read_with(&root, UNLOCK).unwrap(), "ab");
}

#[test]
fn only_the_very_last_record_may_be_torn() {
    let two = [entry(1, DATA, "a"), entry(2, DATA, "b")];
    let tear = |bytes: &mut Vec<u8>| bytes.truncate(bytes.len() - 120);
    let root = directory(&[&two]);
    edit(&root, 0, tear);
    assert_eq!(read_with(&root, UNLOCK).unwrap(), "a");

    let root = directory(&[&two, &[entry(3, DATA, "c")]]);
    edit(&root, 0, tear);
    assert_refused(&root, "0.wal is damaged");
    for damage in [
        |it: &mut Vec<u8>| it[50] ^= 1,
        |it: &mut Vec<u8>| it[16..24].fill(0),
    ] {
        let root = directory(&[&two]);
        edit(&root, 0, damage);
        assert_refused(&root, "0.wal is damaged");
    }
}

#[test]
fn missing_entries_and_fips_mode_are_named() {
    assert_refused(
        &directory(&[&[entry(1, DATA, "a"), entry(3, DATA, "c")]]),
        "entry 2 is missing",
    );
    let fernet = Envelope {
        algorithm: keys::FERNET,
        ..Envelope::default()
    };
    assert_refused(
        &directory(&[&[entry_of(1, fernet.encode_to_vec())]]),
        "FIPS",
    );
}
