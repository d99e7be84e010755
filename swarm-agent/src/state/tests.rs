//! The agent's files: those of every release, and damaged ones.

use serde_json::Value;
use swarm_model::{
    assignments::{FileInfo, key_of},
    types::Task,
};
use swarm_samples::{demands, lost, releases, samples};

use super::*;
use crate::testing::node_state;

fn write_release(dir: &Path) -> io::Result<()> {
    let state = StateDir::open(dir).map_err(io::Error::other)?;
    state.save_node(&node_state()).map_err(io::Error::other)?;
    let items: Vec<Assignment> = samples().map_err(io::Error::other)?;
    let keys: Vec<AssignmentKey> = items.iter().map(key_of).collect();
    let tasks: Vec<LocalTasks> = samples().map_err(io::Error::other)?;
    let files = [
        state.assignments_file(keys.iter().zip(&items)),
        state.local_tasks_file(&tasks[0]),
    ];
    let written = files
        .into_iter()
        .try_for_each(|file| file.and_then(PendingWrite::write));
    written.map_err(io::Error::other)
}

#[test]
fn the_files_of_every_release_mean_what_they_meant() {
    for dir in releases("agent", write_release).unwrap() {
        let state = StateDir::at(&dir);
        let now = [
            ("node.json", serde_json::to_value(state.node().unwrap())),
            (
                "tasks.json",
                serde_json::to_value(state.local_tasks().unwrap()),
            ),
        ];
        for (name, now) in now {
            let then: Value = read_json(&dir.join(name)).unwrap().unwrap();
            assert_eq!(lost(&then, &now.unwrap()), None, "{name}");
        }
        // Each item by itself: the samples share their keys.
        let path = dir.join("assignments.json");
        let then: Vec<Value> = read_json(&path).unwrap().unwrap();
        for then in then {
            let now: (AssignmentKey, Assignment) = serde_json::from_value(then.clone()).unwrap();
            let now = serde_json::to_value(now).unwrap();
            assert_eq!(lost(&then, &now), None, "assignments.json");
        }
    }
}

/// The fields that the first release wrote are always there. Any other one needs a default.
#[test]
fn a_later_field_of_the_files_may_be_missing() {
    let node = [
        "KnownManager.addr",
        "KnownManager.node_id",
        "NodeState.advertise_addr",
        "NodeState.data_path_addr",
        "NodeState.data_path_port",
        "NodeState.listen_addr",
        "NodeState.managers",
        "NodeState.node_id",
    ];
    assert_eq!(Vec::from_iter(demands::<NodeState>().unwrap()), node);
    // A lease is written whole or not at all.
    let tasks = [
        "LocalTask.container_id",
        "LocalTask.status",
        "PoolLease.address",
        "PoolLease.config",
        "PoolLease.network",
        "PoolLease.prefix_len",
    ];
    assert_eq!(Vec::from_iter(demands::<LocalTasks>().unwrap()), tasks);
    // So are durations, addresses and subnets.
    let whole = [
        "Duration.*",
        "Duration.nanos",
        "Duration.secs",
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
    ];
    let assignments = demands::<Assignment>().unwrap();
    assert_eq!(Vec::from_iter(assignments), whole);
}

#[test]
fn secrets_are_not_written_with_the_assignments() {
    let dir = tempfile::tempdir().unwrap();
    let state = StateDir::open(dir.path()).unwrap();
    let secret = Assignment::File(FileInfo {
        data: b"geheim".to_vec().into(),
        ..FileInfo::default()
    });
    let task = Assignment::Task(Task::default());
    let keys = [key_of(&secret), key_of(&task)];
    let all = [(&keys[0], &secret), (&keys[1], &task)];
    state.assignments_file(all).unwrap().write().unwrap();
    let kept = Assignments::from([(keys[1].clone(), task.clone())]);
    assert_eq!(state.assignments().unwrap(), Some(kept));
}

#[test]
fn a_node_is_remembered_and_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    let state = StateDir::open(dir.path()).unwrap();
    assert_eq!(state.node().unwrap(), None);
    state.save_node(&node_state()).unwrap();
    assert_eq!(state.node().unwrap(), Some(node_state()));
    let others = [KnownManager {
        node_id: NodeId::default(),
        addr: "10.1.0.2:2377".parse().unwrap(),
    }];
    state.save_managers(&others).unwrap();
    assert_eq!(state.node().unwrap().unwrap().managers, others);
    state.forget().unwrap();
    assert_eq!(state.node().unwrap(), None);
    state.save_managers(&others).unwrap();
    assert_eq!(
        state.node().unwrap(),
        None,
        "a host that left stays outside"
    );
    state.forget().unwrap();
}

#[test]
fn a_node_that_moves_takes_what_was_at_its_old_address_along() {
    let mut node = node_state();
    node.move_to("10.9.0.1:2400".parse().unwrap());
    assert_eq!(node.data_path_addr, node.advertise_addr.ip());
    assert_eq!(node.managers[0].addr, node.advertise_addr);
    let mut apart = node_state();
    apart.data_path_addr = "172.16.0.1".parse().unwrap();
    apart.move_to("10.9.0.1:2400".parse().unwrap());
    assert_eq!(apart.data_path_addr.to_string(), "172.16.0.1");
}

#[test]
fn a_role_that_an_earlier_version_wrote_down_does_not_count() {
    let dir = tempfile::tempdir().unwrap();
    let state = StateDir::open(dir.path()).unwrap();
    let mut json = serde_json::to_value(node_state()).unwrap();
    assert!(json.get("role").is_none(), "{json}");
    json["role"] = "Manager".into();
    fs::write(dir.path().join("node.json"), json.to_string()).unwrap();
    assert_eq!(state.node().unwrap(), Some(node_state()));
}

#[test]
fn a_damaged_file_is_named_and_refused() {
    let dir = tempfile::tempdir().unwrap();
    let state = StateDir::open(dir.path()).unwrap();
    fs::write(dir.path().join("node.json"), b"{\"node_id\":").unwrap();
    let error = state.node().unwrap_err().to_string();
    assert!(error.contains("node.json is damaged"), "{error}");
}

#[test]
fn files_in_a_newer_format_are_refused_with_the_version_that_reads_them() {
    let dir = tempfile::tempdir().unwrap();
    let state = StateDir::open(dir.path()).unwrap();
    state.save_node(&node_state()).unwrap();
    assert_eq!(state.node().unwrap(), Some(node_state()));
    let newer = format!(r#"{{"version": {}, "written_by": "9.1.0"}}"#, FORMAT + 1);
    fs::write(dir.path().join("format.json"), newer).unwrap();
    let error = state.node().unwrap_err().to_string();
    assert!(error.contains("written by swarm-agent 9.1.0"), "{error}");
    state.forget().unwrap();
    assert_eq!(state.node().unwrap(), None);
}

#[test]
fn assignments_that_cannot_be_read_are_put_aside() {
    let dir = tempfile::tempdir().unwrap();
    let state = StateDir::open(dir.path()).unwrap();
    assert_eq!(state.assignments().unwrap(), None);
    let file = dir.path().join("assignments.json");
    for content in ["", "[[{\"Task\":\"a\"},", r#"[["Later", {"Later": 1}]]"#] {
        fs::write(&file, content).unwrap();
        assert_eq!(state.assignments().unwrap(), None, "{content}");
        assert!(!file.exists());
        let aside = fs::read_to_string(dir.path().join("assignments.json.unreadable"));
        assert_eq!(aside.unwrap(), content);
        assert_eq!(state.assignments().unwrap(), None, "nor after a restart");
    }
    state.assignments_file([]).unwrap().write().unwrap();
    assert_eq!(state.assignments().unwrap(), Some(Assignments::new()));
    state.forget().unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

/// Whether the agent finds any content in one of the files that it can rebuild.
fn has_content(state: &StateDir, file: &str) -> bool {
    match file {
        "assignments.json" => state.assignments().unwrap().is_some(),
        "tasks.json" => !state.local_tasks().unwrap().is_empty(),
        _ => state.root().join(file).exists(),
    }
}

#[test]
fn a_file_that_can_be_rebuilt_may_be_missing_empty_or_cut_short() {
    for file in ["format.json", "assignments.json", "tasks.json"] {
        for halves in [None, Some(0), Some(1)] {
            let dir = tempfile::tempdir().unwrap();
            write_release(dir.path()).unwrap();
            let state = StateDir::open(dir.path()).unwrap();
            assert!(has_content(&state, file), "{file}");

            let path = dir.path().join(file);
            let whole = fs::read(&path).unwrap();
            let rest = halves.map(|halves| whole[..whole.len() * halves / 2].to_vec());
            match &rest {
                Some(rest) => fs::write(&path, rest).unwrap(),
                None => fs::remove_file(&path).unwrap(),
            }

            assert_eq!(state.node().unwrap(), Some(node_state()));
            assert!(!has_content(&state, file), "{file} {halves:?}");
            let aside = fs::read(dir.path().join(format!("{file}.unreadable")));
            assert_eq!(aside.ok(), rest, "{file} {halves:?}");
        }
    }
}
