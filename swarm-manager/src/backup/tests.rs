use std::{fs, path::Path};

use swarm_model::{
    autolock::SecretKey,
    feature_level,
    store::{Object, Store},
    time::Timestamp,
    types::{Annotations, FeatureLevel, FileSpec, StoredFile},
};
use swarm_samples::releases;

use super::file;
use crate::raft::storage::tests::fixture;

fn key(byte: u8) -> SecretKey {
    SecretKey::from_slice(&[byte; 32]).unwrap()
}

/// The header, then one part for each chunk.
fn encoded_parts(store: &Store) -> Vec<Vec<u8>> {
    let mut parts = Vec::new();
    let keep = |part| {
        parts.push(part);
        Ok(())
    };
    file::write(store, &key(1), Timestamp(1), keep).unwrap();
    parts
}

fn refusal(bytes: &[u8]) -> String {
    file::read(bytes, &key(1)).unwrap_err().to_string()
}

fn objects(store: &Store) -> (u64, Vec<Object>) {
    (store.index(), store.objects().collect())
}

/// A store that needs several chunks.
fn large() -> Store {
    let mut store = fixture::store_at(4);
    let spec = FileSpec {
        annotations: Annotations {
            name: "confidential".repeat(50_000),
            ..Annotations::default()
        },
        ..FileSpec::default()
    };
    store.restore(Object::File(StoredFile {
        spec,
        ..StoredFile::default()
    }));
    store
}

#[test]
fn a_backup_has_every_object_and_opens_only_with_its_key() {
    let store = large();
    let bytes = encoded_parts(&store).concat();
    let read = file::read(bytes.as_slice(), &key(1)).unwrap();
    assert_eq!(objects(&read), objects(&store));
    assert!(!String::from_utf8_lossy(&bytes).contains("confidential"));
    let refused = file::read(bytes.as_slice(), &key(2)).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "the backup is encrypted with another key"
    );
}

#[test]
fn every_flipped_byte_and_every_truncation_is_refused() {
    let intact = encoded_parts(&fixture::store_at(3)).concat();
    let first_line = "swarm-backup 1\n".len();
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 0x10;
        let text = refusal(&flipped);
        assert!(!text.contains("another key"), "byte {at}: {text}");
        let expected = if at < first_line {
            "the file is not a backup of a swarm"
        } else {
            "the backup is truncated"
        };
        assert_eq!(refusal(&intact[..at]), expected, "{at} bytes");
    }
    let longer = [intact.as_slice(), b"x"].concat();
    let expected = "the backup is damaged: data follows its end";
    assert_eq!(refusal(&longer), expected);
}

#[test]
fn chunks_cannot_be_moved_left_out_or_taken_from_another_backup() {
    let store = large();
    let (intact, other) = (encoded_parts(&store), encoded_parts(&store));
    let (mut swapped, mut shorter, mut mixed) = (intact.clone(), intact.clone(), intact);
    swapped.swap(2, 3);
    shorter.remove(2);
    mixed[2].clone_from(&other[2]);
    for changed in [swapped, shorter, mixed] {
        let expected = "the backup is damaged: chunk 2 fails authentication";
        assert_eq!(refusal(&changed.concat()), expected);
    }
}

#[test]
fn a_backup_of_a_later_release_is_refused_with_the_version_that_it_needs() {
    let (mut store, mut cluster) = (Store::new(), fixture::cluster());
    let level = feature_level::CURRENT.0 + 1;
    cluster.feature_level = FeatureLevel(level);
    store.restore(Object::Cluster(cluster));
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(
        refusal(&encoded_parts(&store).concat()),
        format!("the backup needs feature level {level}: install version {version} or later")
    );
    assert_eq!(
        refusal(b"swarm-backup 2\n"),
        "the backup has format \"2\", which only a later version reads"
    );
}

#[test]
fn the_backup_of_every_release_is_read_correctly() {
    let store = fixture::store_at(14);
    let write = |dir: &Path| fs::write(dir.join("swarm.backup"), encoded_parts(&store).concat());
    let present = tempfile::tempdir().unwrap();
    write(present.path()).unwrap();
    let mut all = releases("backup", write).unwrap();
    all.push(present.path().to_owned());
    for dir in all {
        let bytes = fs::read(dir.join("swarm.backup")).unwrap();
        let read = file::read(bytes.as_slice(), &key(1)).unwrap();
        assert_eq!(objects(&read), objects(&store), "{}", dir.display());
    }
}
