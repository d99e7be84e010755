//! Every file that the agent itself reads at its start is missing, empty and truncated in turn.
//! The executor and the manager have such tests for theirs.

use std::{fs, path::Path};

use anyhow::ensure;
use swarm_testkit::{lab::Host, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

/// Files below the state directory that the node rebuilds.
const REBUILT: [&str; 4] = [
    "format.json",
    "assignments.json",
    "tasks.json",
    "manager.pid",
];
/// Those that it cannot.
const IDENTITY: [&str; 4] = [
    "node.json",
    "certificates/node.crt",
    "certificates/node.key",
    "certificates/ca.crt",
];

/// What is left of a file: nothing, no byte, or half of them.
const HALVES: [Option<usize>; 3] = [None, Some(0), Some(1)];

fn kill_agent(host: &mut Host) {
    host.kill_agent().unwrap();
    fs::write(host.log(), "").unwrap();
}

/// Kills the agent and damages a file. Returns its content.
fn damage(host: &mut Host, path: &Path, halves: Option<usize>) -> Vec<u8> {
    kill_agent(host);
    let content = fs::read(path).unwrap();
    match halves {
        None => fs::remove_file(path).unwrap(),
        Some(halves) => fs::write(path, &content[..content.len() * halves / 2]).unwrap(),
    }
    content
}

fn until_ready(swarm: &Swarm) {
    let host = swarm.manager();
    wait::until("a session", CONVERGE_TIMEOUT, || {
        ensure!(fs::read_to_string(host.log())?.contains("session opened"));
        ensure!(host.state_dir().join("assignments.json").exists());
        Ok(())
    })
    .unwrap();
    swarm.until_served().unwrap();
}

#[test]
fn files_that_can_be_rebuilt_are_named_and_no_task_is_touched() {
    let mut swarm = Swarm::up(1).unwrap();
    let tasks = swarm.create_web(1).unwrap();
    let manager = swarm.manager().manager_pid().unwrap();
    for (file, halves) in REBUILT.iter().flat_map(|file| HALVES.map(|it| (file, it))) {
        let host = swarm.lab.host_mut(1);
        let path = host.state_dir().join(file);
        let content = damage(host, &path, halves);
        host.spawn_agent().unwrap();
        until_ready(&swarm);
        let log = fs::read_to_string(swarm.manager().log()).unwrap();
        let is_named = |line: &str| line.contains("WARN") && line.contains(path.to_str().unwrap());
        assert!(
            halves.is_none() || log.lines().any(is_named),
            "{file} {halves:?}: {log}"
        );
        assert_eq!(swarm.tasks().unwrap(), tasks, "{file} {halves:?}");
        assert_eq!(swarm.manager().manager_pid().unwrap(), manager);
        if !path.exists() || *file == "manager.pid" {
            fs::write(path, content).unwrap(); // for the next round
        }
    }
}

#[test]
fn a_damaged_identity_stops_the_node_with_the_files_name_and_loses_nothing() {
    let mut swarm = Swarm::up(1).unwrap();
    let tasks = swarm.create_web(1).unwrap();
    for (file, halves) in IDENTITY.iter().flat_map(|file| HALVES.map(|it| (file, it))) {
        let host = swarm.lab.host_mut(1);
        let path = host.state_dir().join(file);
        let content = damage(host, &path, halves);
        host.spawn_agent().unwrap();
        let format = "--format={{.Swarm.LocalNodeState}}: {{.Swarm.Error}}";
        let said = host.swarm(&["info", format]).unwrap();
        let expected = format!("error: {} is ", path.display());
        assert!(
            said.starts_with(&expected) && said.contains("restore"),
            "{said}"
        );
        crate::refusal(
            host,
            &["swarm", "init", "--advertise-addr", &host.ip().to_string()],
        );
        fs::write(path, content).unwrap();
    }
    kill_agent(swarm.lab.host_mut(1));
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    until_ready(&swarm);
    assert_eq!(swarm.tasks().unwrap(), tasks);
}
