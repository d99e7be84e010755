//! Tests of autolock with the real binary: a restarted manager waits for its key, only the right
//! key unlocks it, and no key is disclosed.

use futures::StreamExt as _;
use swarm_model::{
    autolock::{LOCKED, NOT_LOCKED, SecretKey},
    error::Code,
    requests::ClusterChange,
    types::ClusterSpec,
};
use swarm_proto::{
    client::{ControlClient, Phase},
    tls::{Credentials, KEY_FILE, NodeKeys, reseal_key},
};

use crate::host::{Host, within};

const WRONG: &str = "swarm could not be unlocked: invalid key provided";

fn locked_spec() -> ClusterSpec {
    ClusterSpec {
        auto_lock_managers: true,
        ..ClusterSpec::default()
    }
}

/// Runs `swarm update --autolock=...` or `swarm unlock-key --rotate`. Repeats it if the leader
/// wrote the cluster object in between.
async fn update(control: &ControlClient, autolock: bool, rotate: bool) -> Option<SecretKey> {
    loop {
        let cluster = control.cluster().await.unwrap();
        let mut change = ClusterChange::based_on(&cluster);
        change.spec.auto_lock_managers = autolock;
        change.rotation.unlock_key = rotate;
        match control.update_cluster(&change).await {
            Err(error) if error.message == "update out of sequence" => {}
            updated => {
                updated.unwrap();
                return control.unlock_key().await.unwrap();
            }
        }
    }
}

/// Does what the agent does with the node's private key: encrypts it in a new way when the manager
/// says so. By then the manager's own keys have been changed for the cluster's lock.
async fn seal_node_key(host: &Host) {
    let file = host.certificates().join(KEY_FILE);
    let now = NodeKeys::sealed_with(&std::fs::read_to_string(file).unwrap());
    let mut key_updates = host.local().watch_node_keys().await.unwrap();
    within("the keys to seal with", async {
        while let Some(keys) = key_updates.next().await {
            let keys = keys.unwrap();
            if keys.seal_with != now {
                assert!(reseal_key(&host.certificates(), &keys).unwrap());
                host.local().node_key_sealed(keys.seal_with).await.unwrap();
                return;
            }
        }
        panic!("the manager has stopped");
    })
    .await;
}

async fn phase(host: &Host) -> Phase {
    host.local().status().await.unwrap().phase
}

fn contains(haystack: &[u8], needle: &[u8]) -> bool {
    haystack
        .windows(needle.len())
        .any(|window| window == needle)
}

/// Checks that the key is not contained in these bytes in any form.
fn assert_secret(what: &str, bytes: &[u8], key: &SecretKey) {
    let human = key.to_human();
    let text = human.strip_prefix("SWMKEY-1-").unwrap();
    let hex = hex::encode(key.bytes());
    let list = format!("{:?}", key.bytes());
    for needle in [
        key.bytes().as_slice(),
        text.as_bytes(),
        hex.as_bytes(),
        list.as_bytes(),
    ] {
        assert!(!contains(bytes, needle), "{what} contains the unlock key");
    }
}

/// The cluster is locked from the beginning. The restarted manager serves no requests, only its key
/// unlocks it, and then nothing is missing.
#[tokio::test]
async fn a_restarted_manager_serves_nothing_until_it_is_unlocked() {
    let mut host = Host::start().await;
    let made = host.try_init(locked_spec()).await.unwrap();
    let key = host.control().unlock_key().await.unwrap().unwrap();
    seal_node_key(&host).await;
    let private = std::fs::read_to_string(host.certificates().join(KEY_FILE)).unwrap();
    assert!(NodeKeys::sealed_with(&private).is_some(), "{private}");
    assert!(
        Credentials::load(&host.certificates())
            .unwrap_err()
            .is_locked()
    );
    let not_locked = host.local().unlock(&key).await.unwrap_err();
    assert_eq!(
        (not_locked.code, not_locked.message.as_str()),
        (Code::FailedPrecondition, NOT_LOCKED)
    );

    host.kill_and_restart().await;
    assert_eq!(phase(&host).await, Phase::Locked);
    let refused = host.control().cluster().await.unwrap_err();
    assert_eq!(
        (refused.code, refused.message.as_str()),
        (Code::Unavailable, LOCKED)
    );
    let again = host.try_init(ClusterSpec::default()).await.unwrap_err();
    assert!(again.message.contains("already part of a swarm"), "{again}");
    std::fs::write(host.certificates().join(KEY_FILE), &private).unwrap(); // try_init wrote one
    let before = host.disk();
    let other = SecretKey::from_slice(&[9; 32]).unwrap();
    let wrong = host.local().unlock(&other).await.unwrap_err();
    assert_eq!(
        (wrong.code, wrong.message.as_str()),
        (Code::Unauthenticated, WRONG)
    );
    assert_eq!(phase(&host).await, Phase::Locked);
    assert!(host.disk() == before, "a wrong key changed the disk");

    host.local().unlock(&key).await.unwrap();
    assert_eq!(phase(&host).await, Phase::Running);
    let nodes = within("the cluster", host.control().nodes()).await.unwrap();
    assert_eq!(nodes[0].id, made.node_id);
    assert_eq!(
        host.control().unlock_key().await.unwrap(),
        Some(key.clone())
    );
    assert_secret("the disk", &host.disk(), &key);
    let cluster = host.control().cluster().await.unwrap();
    assert_secret(
        "the cluster object",
        format!("{cluster:?}").as_bytes(),
        &key,
    );
    assert_secret("the log", host.stop().await.as_bytes(), &key);
}

/// Autolock is turned on, the key is rotated, and autolock is turned off again, on a manager that
/// was not locked at first. After each change only the current key unlocks the manager, and no data
/// is lost.
#[tokio::test]
async fn only_the_clusters_current_key_unlocks_a_manager() {
    let mut host = Host::start().await;
    host.init().await;
    assert_eq!(host.control().unlock_key().await.unwrap(), None);
    let mut earlier: Vec<SecretKey> = Vec::new();
    for rotate in [false, true, true] {
        let key = update(&host.control(), true, rotate).await.unwrap();
        assert!(!earlier.contains(&key));
        seal_node_key(&host).await;
        host.kill_and_restart().await;
        assert_eq!(phase(&host).await, Phase::Locked);
        for key in &earlier {
            let wrong = host.local().unlock(key).await.unwrap_err();
            assert_eq!(wrong.message, WRONG);
        }
        host.local().unlock(&key).await.unwrap();
        within("the cluster", host.control().nodes()).await.unwrap();
        earlier.push(key);
    }
    // turning it on again does not change the key
    let same = update(&host.control(), true, false).await;
    assert_eq!(same.as_ref(), earlier.last());
    assert_eq!(update(&host.control(), false, true).await, None);
    seal_node_key(&host).await;
    let plain = Credentials::load(&host.certificates()).unwrap();
    assert!(plain.is_some());
    host.kill_and_restart().await;
    assert_eq!(phase(&host).await, Phase::Running);
    within("the cluster", host.control().nodes()).await.unwrap();
    for key in &earlier {
        assert_secret("the disk", &host.disk(), key);
    }
    let log = host.stop().await;
    for key in &earlier {
        assert_secret("the log", log.as_bytes(), key);
    }
}

/// A manager that joined is locked after its next start. A manager that was offline during a
/// rotation is unlocked with the key it knew, and after that with the new one.
#[tokio::test]
async fn every_manager_is_locked_with_the_clusters_key() {
    let first = Host::start().await;
    first.try_init(locked_spec()).await.unwrap();
    let control = first.control();
    let old = control.unlock_key().await.unwrap().unwrap();
    let mut second = Host::start().await;
    second.join_managers(&control, &first).await;
    let third = Host::start().await;
    third.join_managers(&control, &first).await;

    second.kill_and_restart().await;
    assert_eq!(phase(&second).await, Phase::Locked);
    let new = update(&control, true, true).await.unwrap();
    assert_ne!(old, new);
    let wrong = second.local().unlock(&new).await.unwrap_err();
    assert_eq!(wrong.message, WRONG);
    second.local().unlock(&old).await.unwrap();
    for (name, mut host) in [("away", second), ("present", third)] {
        within(name, async {
            loop {
                // until its disk has been changed, the old key unlocks it
                within("the cluster", host.control().nodes()).await.unwrap();
                assert_eq!(
                    host.control().unlock_key().await.unwrap(),
                    Some(new.clone())
                );
                host.kill_and_restart().await;
                assert_eq!(phase(&host).await, Phase::Locked);
                if host.local().unlock(&new).await.is_ok() {
                    return;
                }
                host.local().unlock(&old).await.unwrap();
            }
        })
        .await;
        assert_eq!(
            host.local().unlock(&new).await.unwrap_err().message,
            NOT_LOCKED
        );
        within("the cluster", host.control().nodes()).await.unwrap();
    }
}

/// A manager is killed at different times after rotations, while its disk is being encrypted again.
/// One of the latest keys must then unlock it, and no data may be lost.
#[tokio::test]
async fn a_manager_killed_during_a_rotation_can_be_unlocked() {
    let mut host = Host::start().await;
    host.try_init(locked_spec()).await.unwrap();
    let mut keys = vec![host.control().unlock_key().await.unwrap().unwrap()];
    for round in 0..12 {
        let (follows, forgets) = ("the keys on disk match", "deleted older keys");
        let (followed, forgotten) = (host.times_logged(follows), host.times_logged(forgets));
        let before = keys.len() - 1;
        let rotations = 1 + round % 2;
        for _ in 0..rotations {
            keys.push(update(&host.control(), true, true).await.unwrap());
        }
        // The manager is killed between the steps that apply the last rotations to the disk, or as
        // soon as a rotation is confirmed. One step may cover two rotations.
        match round % 3 {
            1 => host.wait_for_log(follows, followed + 1).await,
            2 => host.wait_for_log(forgets, forgotten + 1).await,
            _ => {}
        }
        host.kill_and_restart().await;
        assert_eq!(phase(&host).await, Phase::Locked);
        // Either the key from before these rotations unlocks the manager, or one of theirs.
        let mut opens = None;
        for (number, key) in keys.iter().enumerate().skip(before).rev() {
            if opens.is_none() && host.local().unlock(key).await.is_ok() {
                opens = Some(number);
            }
        }
        let opens =
            opens.unwrap_or_else(|| panic!("round {round}: none of the keys unlocks the manager"));
        within("the cluster", host.control().nodes()).await.unwrap();
        assert_eq!(
            host.control().unlock_key().await.unwrap().as_ref(),
            keys.last()
        );
        if opens < keys.len() - 1 {
            host.wait_for_log(follows, 1).await;
        }
    }
}

/// `recover` needs the key of a locked state, too. The key is never a command-line argument.
#[tokio::test]
async fn recover_reads_the_key_of_a_locked_state_from_standard_input() {
    let host = Host::start().await;
    host.try_init(locked_spec()).await.unwrap();
    let key = host.control().unlock_key().await.unwrap().unwrap();
    let dir = host.kill().await;
    let (code, printed) = Host::recover(dir.path(), &[]).await;
    assert_eq!(code, Some(1), "{printed}");
    assert!(printed.contains("is locked"), "{printed}");
    let flag = ["--unlock-key-stdin"];
    let other = SecretKey::from_slice(&[9; 32]).unwrap();
    for wrong in [other.to_human(), "SWMKEY-1-short".to_owned()] {
        let (code, printed) = Host::recover_with(dir.path(), &flag, &wrong).await;
        assert_eq!(code, Some(1), "{printed}");
        assert!(!printed.contains(&wrong), "{printed}");
    }
    let (code, printed) = Host::recover_with(dir.path(), &flag, &key.to_human()).await;
    assert_eq!(code, Some(0), "{printed}");
    assert!(
        printed.contains("1 nodes") && printed.contains("sound"),
        "{printed}"
    );
    assert_secret("recover", printed.as_bytes(), &key);
}

/// A locked manager can leave with force. It then deletes the state that it cannot read.
#[tokio::test]
async fn a_locked_manager_can_leave_by_force() {
    let mut host = Host::start().await;
    host.try_init(locked_spec()).await.unwrap();
    host.kill_and_restart().await;
    assert_eq!(phase(&host).await, Phase::Locked);
    let refused = host.local().leave(false).await.unwrap_err();
    assert_eq!(refused.message, LOCKED);
    host.local().leave(true).await.unwrap();
    assert_eq!(phase(&host).await, Phase::Idle);
    host.init().await;
    assert_eq!(host.control().unlock_key().await.unwrap(), None);
}
