use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt as _};

use swarm_model::feature_level;

use super::*;
use crate::clock::SystemRandom;

fn locked_with(version: u64) -> ManagerLock {
    ManagerLock {
        version,
        key: Some(SecretKey::random(&mut SystemRandom)),
    }
}

#[test]
fn a_value_can_be_decrypted_only_at_its_place_and_with_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let sealer = Sealer::open(dir.path(), true, None).unwrap();
    let sealed = sealer.keys().seal("log/1", b"secret").unwrap();
    assert!(!sealed.windows(6).any(|window| window == b"secret"));
    let again = Sealer::open(dir.path(), false, None).unwrap();
    assert_eq!(again.keys().unseal("log/1", &sealed).unwrap(), b"secret");
    assert!(again.keys().unseal("log/2", &sealed).is_err());
    assert!(again.keys().unseal("log/1", &sealed[..30]).is_err());
    let other = tempfile::tempdir().unwrap();
    let other = Sealer::open(other.path(), true, None).unwrap();
    let text = other
        .keys()
        .unseal("log/1", &sealed)
        .unwrap_err()
        .to_string();
    assert_eq!(text, "log/1 is damaged or encrypted with another key");
}

#[test]
fn the_key_file_has_mode_0600_and_the_error_says_if_it_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    Sealer::open(dir.path(), true, None).unwrap();
    let path = dir.path().join(KEY_FILE);
    let mode = fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    fs::remove_file(&path).unwrap();
    let missing = Sealer::open(dir.path(), false, None);
    assert!(matches!(missing, Err(KeyError::Missing { .. })));
    fs::write(&path, "{}").unwrap();
    let damaged = Sealer::open(dir.path(), false, None);
    assert!(matches!(damaged, Err(KeyError::Format { .. })));
    fs::write(&path, r#"{"version":9}"#).unwrap();
    let newer = Sealer::open(dir.path(), false, None);
    assert!(matches!(
        newer,
        Err(KeyError::Unsupported { version: 9, .. })
    ));
}

/// The lock is turned on, its key is rotated, and it is turned off. After each change, values of
/// any earlier time can be read, but only with the unlock key of that time.
#[test]
fn a_locked_key_file_can_be_read_only_with_its_unlock_key() {
    let dir = tempfile::tempdir().unwrap();
    let sealer = Sealer::open(dir.path(), true, None).unwrap();
    let mut sealed = vec![sealer.keys().seal("a", b"first").unwrap()];
    let off = |version| ManagerLock { version, key: None };
    let locks = [locked_with(1), locked_with(2), off(3), locked_with(4)];
    for lock in &locks {
        let ring = sealer.held().1.renewed(&mut SystemRandom);
        sealer.replace(lock.clone(), ring).unwrap();
        sealed.push(sealer.keys().seal("a", b"first").unwrap());
        let names: BTreeSet<_> = sealed.iter().filter_map(|value| key_of(value)).collect();
        assert_eq!(names.len(), sealed.len());
        if lock.key.is_some() {
            let without = Sealer::open(dir.path(), false, None).unwrap_err();
            assert!(matches!(without, KeyError::Locked { .. }), "{without}");
            let others = locks.iter().filter(|other| *other != lock);
            for key in others.filter_map(|other| other.key.as_ref()) {
                let wrong = Sealer::open(dir.path(), false, Some(key)).unwrap_err();
                assert!(matches!(wrong, KeyError::WrongKey), "{wrong}");
            }
        }
        let again = Sealer::open(dir.path(), false, lock.key.as_ref()).unwrap();
        assert_eq!(again.held(), sealer.held());
        assert_eq!(again.node_keys().seal_with.is_some(), lock.key.is_some());
        for value in &sealed {
            assert_eq!(again.keys().unseal("a", value).unwrap(), b"first");
        }
    }
}

/// An interruption leaves any part of the new content under a temporary name.
#[test]
fn an_interrupted_replacement_leaves_a_readable_key_file() {
    let (old, new) = (locked_with(1), locked_with(2));
    for halves in 0..=2 {
        let dir = tempfile::tempdir().unwrap();
        let sealer = Sealer::open(dir.path(), true, None).unwrap();
        let ring = sealer.held().1.renewed(&mut SystemRandom);
        sealer.replace(new.clone(), ring.clone()).unwrap();
        let content = fs::read(dir.path().join(KEY_FILE)).unwrap();
        sealer.replace(old.clone(), ring).unwrap();
        let written = &content[..content.len() * halves / 2];
        fs::write(dir.path().join("seal.key.new"), written).unwrap();
        let opened = Sealer::open(dir.path(), false, old.key.as_ref()).unwrap();
        assert_eq!(opened.held().0, old, "{halves} halves were written");
        // the remains of the interrupted replacement do not prevent the next one
        opened.replace(new.clone(), opened.held().1).unwrap();
        Sealer::open(dir.path(), false, new.key.as_ref()).unwrap();
    }
}

#[test]
fn a_damaged_locked_key_file_is_not_reported_as_a_wrong_unlock_key() {
    let dir = tempfile::tempdir().unwrap();
    let sealer = Sealer::open(dir.path(), true, None).unwrap();
    let lock = locked_with(1);
    sealer.replace(lock.clone(), sealer.held().1).unwrap();
    let path = dir.path().join(KEY_FILE);
    let text = fs::read_to_string(&path).unwrap();
    for context in 0..text.len() {
        let mut bytes = text.clone().into_bytes();
        bytes[context] ^= 1;
        fs::write(&path, &bytes).unwrap();
        let error = Sealer::open(dir.path(), false, lock.key.as_ref()).unwrap_err();
        let named = matches!(
            error,
            KeyError::Format { .. } | KeyError::Unsupported { .. }
        );
        assert!(named, "byte {context}: {error}");
        assert!(!error.to_string().contains(&text[60..100]), "{error}");
    }
}

/// The keys in use are not determined before a write with earlier keys has ended.
#[test]
fn keys_are_not_settled_while_a_write_holds_earlier_ones() {
    let dir = tempfile::tempdir().unwrap();
    let sealer = Sealer::open(dir.path(), true, None).unwrap();
    let writing = sealer.keys();
    assert!(sealer.is_settled());
    let ring = sealer.held().1.renewed(&mut SystemRandom);
    sealer.replace(locked_with(1), ring).unwrap();
    assert!(!sealer.is_settled());
    drop(writing);
    assert!(sealer.is_settled());
}

/// The first release refuses format version 3, which contains the required feature level.
#[test]
fn an_earlier_release_refuses_a_state_with_a_higher_feature_level() {
    let dir = tempfile::tempdir().unwrap();
    let sealer = Sealer::open(dir.path(), true, None).unwrap();
    let written = || fs::read_to_string(dir.path().join(KEY_FILE)).unwrap();
    assert!(written().starts_with("{\"version\":2,"));
    sealer.raise(feature_level::CURRENT).unwrap();
    assert!(written().starts_with("{\"version\":3,"));
    let again = Sealer::open(dir.path(), false, None).unwrap();
    assert_eq!(
        (again.held(), again.level()),
        (sealer.held(), feature_level::CURRENT)
    );
    again.replace(locked_with(1), sealer.held().1).unwrap();
    assert_eq!(
        again.level(),
        feature_level::CURRENT,
        "replacing the keys keeps the level"
    );
    again
        .raise(FeatureLevel(feature_level::CURRENT.0 + 1))
        .unwrap();
    let refused = Sealer::open(dir.path(), false, None).unwrap_err();
    assert!(matches!(refused, KeyError::Newer { .. }), "{refused}");
}
