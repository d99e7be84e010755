//! Every file that a manager reads at its start is missing, empty and truncated in turn.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use swarm_model::{
    requests::{ClusterChange, ServiceSelection},
    types::ClusterSpec,
};
use swarm_proto::{MANAGER_FAILURE_FILE, client::Phase};
use tempfile::TempDir;

use crate::host::{Host, fixtures::service, until};

const SERVICES: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    Missing,
    Empty,
    Short,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The manager runs with all acknowledged writes.
    Runs,
    /// The same, after a warning that names the file.
    SetAside,
    /// The manager is no member, reports the file, and waits to join other managers.
    Waits,
    /// The manager ends, reports the file and the way to recover, and changes nothing.
    Stops,
}

/// The files of a host, by their path within its directory.
type Files = BTreeMap<PathBuf, Vec<u8>>;

fn read_files(host: &Path) -> Files {
    let dirs = ["state", "state/snapshots", "certificates"];
    let entries = dirs.map(|dir| fs::read_dir(host.join(dir)).unwrap());
    let paths = entries.into_iter().flatten().map(|it| it.unwrap().path());
    let named = |path: PathBuf| {
        let name = path.strip_prefix(host).unwrap().to_owned();
        (name, fs::read(&path).unwrap())
    };
    paths.filter(|path| path.is_file()).map(named).collect()
}

fn damaged_copy(files: &Files, name: &Path, damage: Damage) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (path, bytes) in files {
        let target = dir.path().join(path);
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        let length = match (path == name).then_some(damage) {
            None => bytes.len(),
            Some(Damage::Short) => bytes.len() / 2,
            Some(Damage::Empty) => 0,
            Some(Damage::Missing) => continue,
        };
        fs::write(target, &bytes[..length]).unwrap();
    }
    dir
}

/// The files of a killed manager that has made one snapshot, with or without the log before it.
async fn files_of_a_manager(keeps_log: bool) -> Files {
    let host = Host::start().await;
    let spec = ClusterSpec {
        snapshot_interval: 10_000,
        ..ClusterSpec::default()
    };
    host.try_init(spec).await.unwrap();
    let create = async |number| {
        let spec = service(&format!("s-{number}"), 0);
        host.control().create_service(&spec).await.unwrap();
    };
    for number in 1..SERVICES {
        create(number).await;
    }
    if keeps_log {
        // Only now, or a second snapshot could be half made when the manager is killed.
        let control = host.control();
        let mut change = ClusterChange::based_on(&control.cluster().await.unwrap());
        change.spec.snapshot_interval = 20;
        control.update_cluster(&change).await.unwrap();
    } else {
        host.force_new_cluster().await.unwrap();
    }
    let has_snapshot = async || host.local().status().await.unwrap().snapshot_index > 0;
    until("a snapshot", has_snapshot).await;
    create(SERVICES).await;
    read_files(host.kill().await.path())
}

async fn with_all_services(dir: TempDir, case: &str) -> Host {
    let host = Host::start_again(dir).await;
    let services = host
        .control()
        .services(ServiceSelection::ALL)
        .await
        .unwrap();
    assert_eq!(services.len(), SERVICES, "{case}");
    host
}

async fn assert_outcome(files: &Files, path: &Path, damage: Damage, outcome: Outcome) {
    let dir = damaged_copy(files, path, damage);
    let before = read_files(dir.path());
    let name = path.file_name().unwrap().to_str().unwrap();
    let case = format!("{name} {damage:?}");
    let (reason, dir) = if outcome == Outcome::Stops {
        let (code, log) = Host::run_to_end(dir.path()).await;
        assert_eq!(code, Some(1), "{case}: {log}");
        let reason = fs::read_to_string(dir.path().join(MANAGER_FAILURE_FILE));
        (reason.unwrap(), dir)
    } else if outcome == Outcome::Waits {
        let host = Host::start_again(dir).await;
        let state = host.local().status().await.unwrap();
        assert_eq!(state.phase, Phase::Idle, "{case}");
        let refused = host.force_new_cluster().await.unwrap_err();
        assert_eq!(Some(&refused.message), state.error.as_ref(), "{case}");
        (refused.message, host.kill().await)
    } else {
        let host = with_all_services(dir, &case).await;
        let warned = host.times_logged(name) > 0;
        assert_eq!(warned, outcome == Outcome::SetAside, "{case}");
        host.kill().await;
        return;
    };
    assert!(reason.contains(name), "{case}: {reason}");
    assert!(reason.contains("swarm-manager restore"), "{case}: {reason}");
    if path.starts_with("state") {
        assert!(read_files(dir.path()) == before, "{case}: files changed");
        return;
    }
    // The intact database was opened, which changes its bytes but not its content.
    fs::write(dir.path().join(path), &files[path]).unwrap();
    with_all_services(dir, &case).await.kill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_file_of_the_start_is_rebuilt_or_named_with_the_way_to_recover() {
    use Outcome::{Runs, SetAside, Stops, Waits};
    let (short_log, whole_log) = tokio::join!(files_of_a_manager(false), files_of_a_manager(true));
    let mut remains = short_log.clone();
    for name in [
        "raft.redb.new",
        "seal.key.new",
        "snapshots/interrupted.part",
    ] {
        remains.insert(Path::new("state").join(name), b"half written".to_vec());
    }
    let table = [
        // The state, the end of the file's name, and the outcome: missing, empty, truncated.
        (&short_log, "seal.key", [Stops; 3]),
        (&short_log, "raft.redb", [Waits, Stops, Stops]),
        (&short_log, "raft.journal", [Stops; 3]),
        (&short_log, ".snap", [Stops; 3]),
        (&whole_log, ".snap", [SetAside; 3]),
        (&short_log, "node.key", [Stops; 3]),
        (&short_log, "node.crt", [Stops; 3]),
        (&short_log, "ca.crt", [Stops; 3]),
        (&remains, "interrupted.part", [Runs; 3]),
    ];
    let ends_with = |path: &Path, end: &str| path.to_str().unwrap().ends_with(end);
    for path in short_log.keys() {
        let has_row = table.iter().any(|(_, end, _)| ends_with(path, end));
        assert!(has_row, "{} needs a row", path.display());
    }
    for (files, end, outcomes) in table {
        let path = files.keys().find(|path| ends_with(path, end)).unwrap();
        let damages = [Damage::Missing, Damage::Empty, Damage::Short];
        for (damage, outcome) in damages.into_iter().zip(outcomes) {
            assert_outcome(files, path, damage, outcome).await;
        }
    }
}
