//! Managers that run, and that nobody can connect to or that reply to nobody.

use std::time::Duration;

use anyhow::ensure;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::wait;
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::Site;

#[test]
fn a_leader_behind_a_firewall_hands_over_and_no_task_moves() {
    let site = Site::on(Swarm::up_with(3, 3).unwrap());
    let (lab, tasks) = (&site.swarm.lab, site.swarm.tasks().unwrap());
    for from in [2, 3] {
        lab.drop_matching(from, 1, "tcp dport 2377").unwrap();
    }

    for asked in [2, 1] {
        site.diagnose(asked, "quorum", &["host1", "a firewall blocks 2377/tcp"]);
    }
    assert_eq!(site.swarm.tasks().unwrap(), tasks);

    lab.heal().unwrap();
    site.until_healed();
}

#[test]
fn a_manager_that_hangs_is_restarted_by_its_agent() {
    let site = Site::on(Swarm::up_with(3, 3).unwrap());
    let host = site.swarm.lab.host(3);
    let hung = host.manager_pid().unwrap();
    wait::until("the agent's first probe", CONVERGE_TIMEOUT, || {
        ensure!(std::fs::read_to_string(host.log())?.contains("the manager replies"));
        Ok(())
    })
    .unwrap();
    kill(Pid::from_raw(hung), Signal::SIGSTOP).unwrap();

    site.diagnose(1, "quorum", &["host3", "process has ended or hangs"]);
    wait::until("another manager", Duration::from_mins(2), || {
        ensure!(host.manager_pid()? != hung);
        Ok(())
    })
    .unwrap();
    site.until_healed();
}
