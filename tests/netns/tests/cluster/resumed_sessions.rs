//! Sessions across a change of the leader: agents get only what has changed.

use std::fs;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{lab::Host, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::leader_failures::leader;

const WORKER: usize = 4;

fn times_logged(host: &Host, text: &str) -> usize {
    let log = fs::read_to_string(host.log()).unwrap();
    log.matches(text).count()
}

fn snapshots(host: &Host) -> usize {
    times_logged(host, "got all assignments")
}

fn resumed(host: &Host) -> usize {
    times_logged(host, "resumed the assignments")
}

fn until(what: &str, is_so: impl Fn() -> bool) {
    wait::until(what, CONVERGE_TIMEOUT, || {
        anyhow::ensure!(is_so(), "not yet");
        Ok(())
    })
    .unwrap();
}

#[test]
fn an_election_resumes_every_session_and_only_a_restarted_agent_gets_a_snapshot() {
    let mut swarm = Swarm::up_with_defaults(WORKER, 3).unwrap();
    let file = swarm.lab.directory().join("key");
    fs::write(&file, "correct-horse").unwrap();
    let create = format!("secret create key {}", file.display());
    swarm.run(&create).unwrap();
    // Without every node's acknowledgement, the task would stop only long after the test.
    let flags = [
        "--publish=8080:80",
        "--secret=key",
        "--stop-grace-period=1s",
        "--constraint=node.role==worker",
        "--label=swarm.traffic.drain-timeout=10m",
    ];
    swarm.create("web", 1, &flags).unwrap();
    swarm.until_served().unwrap();
    let hosts = swarm.lab.hosts();
    let before: Vec<_> = hosts
        .iter()
        .map(|it| (snapshots(it), resumed(it)))
        .collect();

    let leads = swarm.lab.host(leader(&swarm, None));
    let frozen = Pid::from_raw(leads.manager_pid().unwrap());
    kill(frozen, Signal::SIGSTOP).unwrap();
    for (host, (_, sessions)) in hosts.iter().zip(&before) {
        let what = format!("{} to resume", host.name());
        until(&what, || resumed(host) > *sessions);
    }
    kill(frozen, Signal::SIGCONT).unwrap();

    // A further task uses the secret, which was not sent again.
    wait::until("a write", CONVERGE_TIMEOUT, || {
        swarm.run("service scale --detach web=2")
    })
    .unwrap();
    for task in swarm.until_tasks(2).unwrap() {
        let read = || task.exec(&["cat", "/run/secrets/key"]);
        let secret = wait::until("the secret", CONVERGE_TIMEOUT, read);
        assert_eq!(secret.unwrap(), "correct-horse");
    }
    swarm.until_served().unwrap();
    swarm.run("service rm web").unwrap();
    swarm.until_tasks(0).unwrap();
    for (host, (expected, _)) in hosts.iter().zip(&before) {
        assert_eq!(snapshots(host), *expected, "{}", host.name());
    }

    let worker = swarm.lab.host_mut(WORKER);
    let earlier = snapshots(worker);
    worker.kill_agent().unwrap();
    worker.spawn_agent().unwrap();
    until("a snapshot", || snapshots(worker) > earlier);
}
