//! Containers that run on without their agent or without containerd's records get no second writer
//! beside them.

use std::path::Path;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_tests_netns::{PUBLISHED, Task};

use super::*;

/// A published service on host2 whose volume is a directory that both hosts reach, as with NFS.
fn with_share() -> (Swarm, Task) {
    let swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let share = swarm.lab.directory().join("share");
    fs::create_dir(&share).unwrap();
    let options = "volume-opt=type=none,volume-opt=o=bind,volume-opt=device";
    let flags = format!(
        "{MOUNT},{options}={} --publish={PUBLISHED}:80",
        share.display()
    );

    let task = swarm.start("db", 2, &flags).unwrap();
    let update = "service update --quiet --constraint-rm=node.hostname==host2 db";
    swarm.run(update).unwrap();
    swarm.until_served().unwrap();
    (swarm, task)
}

fn until_replaced_on_host1(swarm: &Swarm) {
    let is_there = || {
        swarm
            .tasks()
            .is_ok_and(|tasks| tasks.iter().any(|task| task.host == 1))
    };
    wait::until_true("the replacement", 2 * CONVERGE_TIMEOUT, is_there).unwrap();
}

#[test]
fn a_stalled_agent_costs_no_request_and_its_task_stays_the_only_writer() {
    let (swarm, task) = with_share();
    let agent = swarm.lab.host(2).agent_pid().unwrap();
    let agent = Pid::from_raw(agent.try_into().unwrap());

    kill(agent, Signal::SIGSTOP).unwrap();
    let mut failures = Vec::new();
    let waited = wait::until("the wait", 2 * CONVERGE_TIMEOUT, || {
        failures.extend(swarm.page_from_outside(1).err());
        let tasks = swarm.run("service ps --no-trunc db")?;
        ensure!(tasks.contains("may still write to /data"), "{tasks}");
        swarm.page_from_outside(1)
    });
    let status = swarm.manager().swarm_command().arg("status").output();
    kill(agent, Signal::SIGCONT).unwrap();

    waited.unwrap();
    assert!(failures.is_empty(), "{failures:?}");
    let status = String::from_utf8(status.unwrap().stdout).unwrap();
    assert!(
        status.contains("the host replies, its agent does not"),
        "{status}"
    );
    until_prints(swarm.manager(), "status", "No problems");
    assert_eq!(swarm.tasks().unwrap(), [task]);
}

#[test]
fn the_task_of_a_stopped_agent_is_replaced_by_the_command_that_status_gives() {
    let (mut swarm, task) = with_share();
    swarm.lab.host_mut(2).end_agent().unwrap();

    let command = "node update --availability drain host2";
    until_prints_problem(&swarm, command);
    assert_eq!(swarm.tasks().unwrap(), [task]);
    swarm.run(command).unwrap();
    until_replaced_on_host1(&swarm);
}

#[test]
fn the_task_of_a_stopped_agent_is_replaced_when_its_host_goes_too() {
    let (mut swarm, _) = with_share();
    swarm.lab.host_mut(2).end_agent().unwrap();
    until_down(&swarm, 2);

    swarm.lab.set_connected(2, false).unwrap();
    until_replaced_on_host1(&swarm);
}

#[test]
fn a_task_that_containerd_has_forgotten_ends_before_its_replacement_starts() {
    let mut swarm = Swarm::up(1).unwrap();
    let first = swarm
        .start("db", 1, &format!("{MOUNT} --restart-delay=1ms"))
        .unwrap();

    swarm.lab.kill_containerd().unwrap();
    let root = swarm.lab.directory().join("containerd/root");
    fs::rename(&root, root.with_file_name("away")).unwrap();
    swarm.lab.start_containerd().unwrap();

    let is_replaced = || {
        swarm
            .tasks()
            .is_ok_and(|tasks| tasks.iter().any(|task| task.pid != first.pid))
    };
    wait::until_true("the replacement", 2 * CONVERGE_TIMEOUT, is_replaced).unwrap();
    assert!(!Path::new(&format!("/proc/{}/root/data", first.pid)).exists());
}
