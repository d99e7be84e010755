//! Hosts that still hold the state of an earlier swarm: `--force-new-cluster` on the last manager,
//! an agent that was killed during `swarm init`, an `init` that failed, and `swarm leave` on a node
//! that cannot start.

use std::fs;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

fn init(host: &Host, flags: &[&str]) -> anyhow::Result<String> {
    let own = host.ip().to_string();
    let words = ["swarm", "init", "--advertise-addr", &own];
    host.swarm(&[words.as_slice(), flags].concat())
}

/// `host1 Ready Leader`, ...
fn nodes(host: &Host) -> anyhow::Result<Vec<String>> {
    let format = "{{.Hostname}} {{.Status}} {{.ManagerStatus}}";
    let listed = host.swarm(&["node", "ls", "--format", format])?;
    let mut lines: Vec<_> = listed.lines().map(|line| line.trim().to_owned()).collect();
    lines.sort();
    Ok(lines)
}

fn until_nodes(host: &Host, wanted: &[&str]) {
    wait::until(&format!("{wanted:?}"), CONVERGE_TIMEOUT, || {
        let seen = nodes(host)?;
        anyhow::ensure!(seen == wanted, "nodes are {seen:?}");
        Ok(())
    })
    .unwrap();
}

fn kill_manager(host: &Host) -> i32 {
    let pid = host.manager_pid().unwrap();
    kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
    pid
}

#[test]
fn a_forced_cluster_takes_the_given_settings_and_keeps_the_others() {
    let swarm = Swarm::up(1).unwrap();
    let force = |flags: &[&str]| init(swarm.manager(), &[&["--force-new-cluster"], flags].concat());
    let settings = || {
        let spec =
            "{{.Orchestration.TaskHistoryRetentionLimit}},{{.EncryptionConfig.AutoLockManagers}}";
        let format = format!("--format={{{{with .Swarm.Cluster.Spec}}}}{spec}{{{{end}}}}");
        swarm.manager().swarm(&["info", &format]).unwrap()
    };

    let refused = force(&["--task-history-limit=9", "--data-path-port=5789"]).unwrap_err();
    assert!(format!("{refused:#}").contains("cannot apply --data-path-port"));
    assert_eq!(settings(), "5,false\n");

    let printed = force(&[
        "--autolock",
        "--task-history-limit=9",
        "--availability=drain",
    ])
    .unwrap();
    assert!(printed.contains("SWMKEY-1-"), "{printed}");
    force(&[]).unwrap();
    assert_eq!(settings(), "9,true\n");
    let availability = swarm.run("node ls --format={{.Availability}}").unwrap();
    assert_eq!(availability, "Drain\n");
}

#[test]
fn the_last_manager_forces_a_new_cluster_with_its_state() {
    let mut swarm = Swarm::up_with_defaults(2, 2).unwrap();
    let tasks = swarm
        .create("web", 2, &["--constraint", "node.hostname==host1"])
        .unwrap();
    // The second manager dies, so the first has no majority.
    kill_manager(swarm.lab.host(2));
    swarm.lab.host_mut(2).kill_agent().unwrap();
    let again = init(swarm.manager(), &[]).unwrap_err();
    assert!(
        format!("{again:#}").contains("This node is already part of a swarm"),
        "{again:#}"
    );
    init(swarm.manager(), &["--force-new-cluster"]).unwrap();
    until_nodes(swarm.manager(), &["host1 Ready Leader", "host2 Down"]);
    assert_eq!(swarm.tasks().unwrap(), tasks, "tasks go on meanwhile");
    // A restart of the manager changes nothing: it belongs to the new cluster and has the same
    // address.
    let killed = kill_manager(swarm.manager());
    wait::until("another manager process", CONVERGE_TIMEOUT, || {
        let pid = swarm.manager().manager_pid()?;
        anyhow::ensure!(pid != killed, "it is the old one");
        Ok(())
    })
    .unwrap();
    swarm.lab.host_mut(1).kill_agent().unwrap();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    until_nodes(swarm.manager(), &["host1 Ready Leader", "host2 Down"]);
    assert_eq!(swarm.tasks().unwrap(), tasks, "adopted");
    let scale = || swarm.manager().swarm(&["service", "scale", "web=3"]);
    wait::until("the service to be scaled", CONVERGE_TIMEOUT, scale).unwrap();
    swarm.until_tasks(3).unwrap();
}

#[test]
fn a_swarm_can_be_made_after_the_agent_was_killed_during_init() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    init(lab.host(1), &[]).unwrap();
    let node = lab.host(1).state_dir().join("node.json");
    let raft = lab.host(1).state_dir().join("manager/raft.redb");
    let first = lab
        .host(1)
        .swarm(&["node", "inspect", "self", "--format", "{{.ID}}"])
        .unwrap();
    // The state of an agent that was killed after the manager had made the cluster and before the
    // agent wrote its own files.
    lab.host_mut(1).kill_agent().unwrap();
    fs::remove_file(&node).unwrap();
    swarm_disk::remove(&node.with_file_name("assignments.json")).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let host = lab.host(1);
    let info = host.swarm(&["info"]).unwrap();
    assert!(info.contains("Swarm: inactive"), "{info}");
    // Manager state without a node identity may be the only copy of a swarm, so `init` does not
    // overwrite it.
    let refused = match init(host, &["--force-new-cluster"]) {
        Ok(said) => panic!("a state without a node was rebuilt: {said}"),
        Err(refused) => format!("{refused:#}"),
    };
    assert!(
        refused.contains("is there, but not which node this is"),
        "{refused}"
    );
    assert!(raft.exists(), "the refusal removed it");
    let manager = host.manager_pid().unwrap();
    init(host, &[]).unwrap();
    until_nodes(host, &["host1 Ready Leader"]);
    let second = host
        .swarm(&["node", "inspect", "self", "--format", "{{.ID}}"])
        .unwrap();
    assert_ne!(first, second);
    assert_ne!(host.manager_pid().unwrap(), manager);
    let entries = fs::read_dir(host.state_dir()).unwrap().flatten();
    let states = entries.filter(|entry| entry.path().join("raft.redb").exists());
    assert_eq!(states.count(), 2, "the first one is set aside");
}

/// Checks that no program, map, container or process of a swarm is left.
fn assert_clear(lab: &Lab) {
    let host = lab.host(1);
    let tasks = lab.tasks(host).unwrap();
    assert!(tasks.is_empty(), "{tasks:?}");
    // The kernel creates files at the root of a BPF file system; the agent creates directories.
    let found = fs::read_dir(host.bpffs()).unwrap().flatten();
    let pins: Vec<_> = found.filter(|entry| entry.path().is_dir()).collect();
    assert!(pins.is_empty(), "{pins:?}");
    let links = host.exec("ip", &["-oneline", "link", "show"]).unwrap();
    assert!(!links.contains("swhost"), "{links}");
    assert!(host.manager_pid().is_err(), "a manager runs");
    assert!(!host.state_dir().join("node.json").exists());
}

#[test]
fn an_init_that_fails_after_loading_the_data_path_cleans_up_and_can_be_repeated() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    // A file where the agent needs a directory for the tasks' namespaces, which it creates after it
    // has loaded the data path.
    let in_the_way = lab.host(1).socket().with_file_name("netns");
    fs::write(&in_the_way, "").unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let refused = format!("{:#}", init(lab.host(1), &[]).unwrap_err());
    assert!(refused.contains("starting the node"), "{refused}");
    assert_clear(&lab);
    fs::remove_file(&in_the_way).unwrap();
    init(lab.host(1), &[]).unwrap();
    until_nodes(lab.host(1), &["host1 Ready Leader"]);
}

#[test]
fn a_node_that_cannot_start_can_leave_and_keeps_nothing() {
    let mut swarm = Swarm::up(1).unwrap();
    swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    swarm.lab.host_mut(1).kill_agent().unwrap();
    let certificate = swarm.manager().state_dir().join("certificates/node.crt");
    fs::remove_file(certificate).unwrap();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    let info = swarm.manager().swarm(&["info"]).unwrap();
    assert!(info.contains("Swarm: error"), "{info}");
    assert_eq!(swarm.tasks().unwrap().len(), 2, "tasks go on meanwhile");
    swarm
        .manager()
        .swarm(&["swarm", "leave", "--force"])
        .unwrap();
    assert_clear(&swarm.lab);
    init(swarm.manager(), &[]).unwrap();
    until_nodes(swarm.manager(), &["host1 Ready Leader"]);
}
