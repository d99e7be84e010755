//! Running nodes of 0.5.0, the last release below the floor, are refused and keep their tasks.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::ensure;
use nix::sys::signal::Signal;
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task, api};

use super::{MANAGERS, end_manager, install, leader, needs_release, stopped::StoppedSwarm};

const WORKER: usize = MANAGERS + 1;
const UPGRADE_STEP: &str =
    "upgrade it to 0.6.0 first, or stop the whole swarm and reboot each host with this version";
/// With this period a node without a session is down after 3 s, and a refused one after 12 s.
const SHORT_HEARTBEAT: &str = "swarm update --dispatcher-heartbeat=1s";
/// Longer than a leader with that period takes to replace the tasks of a silent node.
const FAILOVER_TIME: Duration = Duration::from_secs(18);

fn old_release(hosts: usize) -> Plan {
    Plan::of_old_release("0.5.0", hosts).unwrap()
}

/// Starts two services on a host, which may also run on any other. Returns all tasks.
fn start_database(swarm: &Swarm, host: usize) -> Vec<Task> {
    for (name, flags) in [("db", "--mount=src=data,dst=/data"), ("cache", "")] {
        let flags = format!("--restart-delay=0s {flags}");
        swarm.start(name, host, &flags).unwrap();
        let free = format!("service update --detach --constraint-rm=node.hostname==host{host}");
        swarm.run(&format!("{free} {name}")).unwrap();
    }
    swarm.tasks().unwrap()
}

/// Checks for [`FAILOVER_TIME`] that exactly these tasks run, and calls `meanwhile` between checks.
fn check_tasks_stay(swarm: &Swarm, tasks: &[Task], meanwhile: impl Fn()) {
    let began = Instant::now();
    wait::until_true("the time of a failover", 2 * FAILOVER_TIME, || {
        meanwhile();
        assert_eq!(swarm.tasks().unwrap(), tasks);
        began.elapsed() > FAILOVER_TIME
    })
    .unwrap();
}

/// Waits until `status` names a refused host. That command fails while it lists problems.
fn until_named(asked: &Host, refused: usize) {
    let refusal = format!("host{refused} runs 0.5.0: {UPGRADE_STEP}");
    wait::until("the problem", CONVERGE_TIMEOUT, || {
        let output = asked.swarm_command().arg("status").output()?;
        let status = String::from_utf8(output.stdout)?;
        let words: Vec<&str> = status.split_whitespace().collect();
        ensure!(words.join(" ").contains(&refusal), "{status}");
        Ok(())
    })
    .unwrap();
}

fn until_ready(swarm: &Swarm, number: usize) {
    wait::until("the node to be ready", CONVERGE_TIMEOUT, || {
        let nodes = api::node_states(swarm.manager())?;
        ensure!(nodes.contains(&format!("host{number} ready")), "{nodes:?}");
        Ok(())
    })
    .unwrap();
}

/// The pins and the agent's files, each with its inode and the time of its last change.
fn pins_and_files(host: &Host) -> String {
    let pins = host.bpffs().display().to_string();
    let state = host.state_dir().display().to_string();
    let list = format!(
        "find {pins} {state} -name '*.log' -o -name containers -prune -o -printf '%p %i %C@\\n'"
    );
    host.exec("sh", &["-c", &list]).unwrap()
}

/// Starts an agent as a service manager does again and again, and checks its refusal.
fn check_agent_refuses(host: &Host) {
    let output = host.agent_command(&[]).output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && log.contains(UPGRADE_STEP),
        "{log}"
    );
}

#[test]
fn a_refused_worker_is_named_and_its_database_runs_once_until_its_upgrade() {
    let previous = Plan::of_previous_release(WORKER).unwrap();
    let present = Plan::from_environment(WORKER).unwrap();
    let mut lab = Lab::start(&previous).unwrap();
    lab.host_mut(WORKER).install(&old_release(WORKER));
    let mut swarm = Swarm::with_defaults(lab, MANAGERS).unwrap();
    let tasks = start_database(&swarm, WORKER);
    swarm.run(SHORT_HEARTBEAT).unwrap();

    // The operator forgets the worker.
    for number in 1..=MANAGERS {
        install(&mut swarm, number, &present);
        until_ready(&swarm, number);
    }
    until_named(swarm.manager(), WORKER);
    check_tasks_stay(&swarm, &tasks, || ());

    // The leader's host fails.
    let failed = leader(&swarm, 1).unwrap();
    swarm.lab.host_mut(failed).kill_agent().unwrap();
    end_manager(&swarm, failed, Signal::SIGKILL);
    check_tasks_stay(&swarm, &tasks, || ());
    until_named(swarm.lab.host(failed % MANAGERS + 1), WORKER);
    swarm.lab.host_mut(failed).spawn_agent().unwrap();
    until_ready(&swarm, failed);

    // The operator skips 0.6.0 on the worker.
    swarm.lab.host_mut(WORKER).end_agent().unwrap();
    swarm.lab.host_mut(WORKER).install(&present);
    let worker = swarm.lab.host(WORKER);
    let before = pins_and_files(worker);
    check_tasks_stay(&swarm, &tasks, || check_agent_refuses(worker));
    assert_eq!(pins_and_files(worker), before);

    swarm.lab.host_mut(WORKER).install(&previous);
    swarm.lab.host_mut(WORKER).spawn_agent().unwrap();
    until_ready(&swarm, WORKER);
    swarm.run("swarm update --dispatcher-heartbeat=5s").unwrap();
    // With this task, the agent of 0.6.0 has replaced the data path.
    let later = swarm.start("later", WORKER, "").unwrap();
    install(&mut swarm, WORKER, &present);
    until_ready(&swarm, WORKER);
    let mut after_upgrade = swarm.tasks().unwrap();
    after_upgrade.retain(|task| *task != later);
    assert_eq!(after_upgrade, tasks);
}

#[test]
fn a_refused_manager_gets_no_entry_and_does_not_count_until_its_upgrade() {
    let mut stopped = StoppedSwarm::of("0.5.0");
    stopped.boot(&[1, 2, WORKER]);
    let old_host = stopped.swarm.lab.host_mut(3);
    old_host.install(&old_release(WORKER));
    old_host.spawn_agent().unwrap();
    until_named(stopped.swarm.manager(), 3);
    stopped.create_secret("later");

    let swarm = &mut stopped.swarm;
    swarm.lab.host_mut(2).kill_agent().unwrap();
    end_manager(swarm, 2, Signal::SIGKILL);
    let has_no_quorum = || swarm.nodes().is_err();
    wait::until_true("the quorum's end", CONVERGE_TIMEOUT, has_no_quorum).unwrap();
    swarm
        .run("network create --driver=overlay lost")
        .unwrap_err();
    assert!(needs_release(swarm, 3, "0.5.0"));
    let log = fs::read_to_string(swarm.lab.host(3).state_dir().join("manager.log")).unwrap();
    assert!(!log.contains("feature level 6"), "{log}");

    install(swarm, 3, &Plan::of_previous_release(WORKER).unwrap());
    until_ready(swarm, 3);
    swarm.lab.host(3).swarm(&["secret", "rm", "later"]).unwrap();
}

#[test]
fn a_manager_below_the_floor_may_not_join() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    lab.host_mut(2).install(&old_release(2));

    let refusal = format!("{:#}", Swarm::with_managers(lab, 2).unwrap_err());
    assert!(
        refusal.contains(&format!("runs 0.5.0: {UPGRADE_STEP}")),
        "{refusal}"
    );
}

#[test]
fn an_agent_takes_nothing_from_a_leader_below_the_floor_and_keeps_its_tasks() {
    let previous = Plan::of_previous_release(2).unwrap();
    let mut lab = Lab::start(&previous).unwrap();
    lab.host_mut(1).install(&old_release(2));
    let mut swarm = Swarm::with_defaults(lab, 1).unwrap();
    let tasks = start_database(&swarm, 2);

    install(&mut swarm, 2, &Plan::from_environment(2).unwrap());
    let refusal = format!("the leader runs a release before 0.6.0: {UPGRADE_STEP}");
    let has_refused = || swarm.lab.host(2).log_tail().contains(&refusal);
    wait::until_true("the refusal", CONVERGE_TIMEOUT, has_refused).unwrap();
    swarm.run(SHORT_HEARTBEAT).unwrap();
    swarm.run("service rm cache").unwrap();
    check_tasks_stay(&swarm, &tasks, || ());

    swarm.run("swarm update --dispatcher-heartbeat=5s").unwrap();
    install(&mut swarm, 1, &previous);
    until_ready(&swarm, 2);
    let left = swarm.until_tasks(1).unwrap();
    assert!(tasks.contains(&left[0]), "{left:?}");
}
