//! Wrong clocks, and certificates that have expired or are not valid yet.

use std::{fs, io::Write as _, path::PathBuf, process::Command};

use swarm_testkit::{
    lab::{Host, Lab, Plan},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, api, run_with_stdin};

use super::Site;
use crate::refusal;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

/// A swarm in which the daemons of each host have a clock of their own.
fn swarm(hosts: usize, managers: usize) -> Swarm {
    let mut lab = Lab::start(&Plan::from_environment(hosts).unwrap()).unwrap();
    let library = lab.directory().join("clock.so").display().to_string();
    let words = [
        "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o", &library, "-x", "c", "-",
    ];
    let built = run_with_stdin(Command::new("cc"), &words, include_str!("clock.c")).unwrap();
    assert!(built.status.success(), "{built:?}");
    for host in lab.hosts_mut() {
        let file = offset_file(host);
        fs::write(&file, [0; 8]).unwrap();
        host.set_variable("CLOCK_OFFSET", file.to_str().unwrap());
        host.set_variable("LD_PRELOAD", &library);
    }
    Swarm::with_defaults(lab, managers).unwrap()
}

fn offset_file(host: &Host) -> PathBuf {
    host.log().with_file_name("clock-offset")
}

fn set_clocks(swarm: &Swarm, hosts: &[usize], seconds: i64) {
    for host in hosts {
        // In place, because the daemons have mapped the file.
        let file = fs::File::options()
            .write(true)
            .open(offset_file(swarm.lab.host(*host)));
        file.unwrap().write_all(&seconds.to_ne_bytes()).unwrap();
    }
}

/// Kills the daemons of these hosts. Their tasks go on.
fn kill(swarm: &mut Swarm, hosts: &[usize]) {
    for number in hosts {
        let host = swarm.lab.host_mut(*number);
        host.kill_agent().unwrap();
        if let Ok(pid) = host.manager_pid() {
            run(Command::new("kill").args(["-KILL", &pid.to_string()])).unwrap();
            wait::until_true("the manager's end", CONVERGE_TIMEOUT, || {
                host.manager_pid().is_err()
            })
            .unwrap();
        }
    }
}

/// Starts the agents with empty logs.
fn start(swarm: &mut Swarm, hosts: &[usize]) {
    for number in hosts {
        let host = swarm.lab.host_mut(*number);
        fs::write(host.log(), "").unwrap();
        host.spawn_agent().unwrap();
    }
}

fn restart_at(swarm: &mut Swarm, hosts: &[usize], seconds: i64) {
    kill(swarm, hosts);
    set_clocks(swarm, hosts, seconds);
    start(swarm, hosts);
}

fn until_logged(swarm: &Swarm, hosts: &[usize], text: &str) {
    for host in hosts.iter().map(|it| swarm.lab.host(*it)) {
        let is_logged = || fs::read_to_string(host.log()).unwrap().contains(text);
        wait::until_true(
            &format!("{}: {text}", host.name()),
            CONVERGE_TIMEOUT,
            is_logged,
        )
        .unwrap();
    }
}

#[test]
fn the_only_manager_renews_its_expired_certificate_and_never_leaves_without_force() {
    let mut site = Site::on(swarm(1, 1));
    let certificate = site
        .swarm
        .manager()
        .state_dir()
        .join("certificates/node.crt");
    let content = fs::read(&certificate).unwrap();
    fs::write(&certificate, "").unwrap();
    restart_at(&mut site.swarm, &[1], 100 * DAY);
    site.diagnose(1, "node-down", &["node.crt is damaged"]);
    let said = refusal(site.swarm.manager(), &["swarm", "leave"]);
    assert!(said.contains("recover --backup"), "{said}");
    fs::write(certificate, content).unwrap();
    restart_at(&mut site.swarm, &[1], 100 * DAY);
    refusal(site.swarm.manager(), &["swarm", "leave"]);
    until_logged(&site.swarm, &[1], "session opened");
    site.assert_serving(1);
    site.until_healed();
}

#[test]
fn locked_managers_that_were_all_off_until_their_certificates_expired_form_a_quorum() {
    let (mut site, all) = (Site::on(swarm(3, 3)), [1, 2, 3]);
    site.swarm.run("swarm update --autolock").unwrap();
    let key = site.swarm.run("swarm unlock-key -q").unwrap();
    until_logged(&site.swarm, &all, "certificate renewed"); // each has sealed a new key
    restart_at(&mut site.swarm, &all, 100 * DAY);
    for number in all {
        site.diagnose(number, "node-down", &["this manager is locked"]);
    }
    for host in site.swarm.lab.hosts() {
        let unlocked = run_with_stdin(host.swarm_command(), &["swarm", "unlock"], &key).unwrap();
        assert!(unlocked.status.success(), "{unlocked:?}");
    }
    until_logged(&site.swarm, &all, "session opened");
    site.until_healed();
}

#[test]
fn a_manager_that_was_removed_while_it_was_off_stays_out_with_its_renewed_certificate() {
    let mut swarm = swarm(3, 3);
    kill(&mut swarm, &[3]);
    swarm.run("node demote host3").unwrap();
    wait::until("its end in Raft", CONVERGE_TIMEOUT, || {
        swarm.run("node rm --force host3")
    })
    .unwrap();
    // The list of removed nodes has forgotten it by then.
    restart_at(&mut swarm, &[1, 2], 100 * DAY);
    until_logged(&swarm, &[1, 2], "session opened");
    set_clocks(&swarm, &[3], 100 * DAY);
    start(&mut swarm, &[3]);
    until_logged(&swarm, &[3], "this node was removed from the swarm");
    let has_ended = || swarm.lab.host(3).manager_pid().is_err();
    wait::until_true("its manager's end", CONVERGE_TIMEOUT, has_ended).unwrap();
    assert_eq!(api::node_states(swarm.manager()).unwrap().len(), 2);
}

#[test]
fn certificates_from_clocks_that_had_leapt_ahead_are_replaced_after_the_correction() {
    let (mut site, all) = (Site::on(swarm(2, 1)), [1, 2]);
    set_clocks(&site.swarm, &all, 80 * DAY);
    until_logged(&site.swarm, &all, "certificate renewed");
    restart_at(&mut site.swarm, &all, 0);
    until_logged(&site.swarm, &all, "certificate renewed");
    until_logged(&site.swarm, &all, "session opened");
    site.assert_serving(2);
    site.until_healed();
}

#[test]
fn a_wrong_clock_is_named_with_the_managers_and_the_problem_ends_with_its_correction() {
    let mut site = Site::on(swarm(2, 1));
    let both = ["the clock of host2 says 2", "that of host1 says 2"];
    set_clocks(&site.swarm, &[2], HOUR / 6);
    site.diagnose(1, "clock-skew", &both);
    // By this clock no certificate is valid yet.
    restart_at(&mut site.swarm, &[2], -2 * HOUR);
    until_logged(&site.swarm, &[2], "session opened");
    site.diagnose(2, "clock-skew", &both);
    // By this one all have expired.
    restart_at(&mut site.swarm, &[2], 100 * DAY);
    site.diagnose(2, "clock-skew", &[both[0], &site.swarm.manager_address()]);
    set_clocks(&site.swarm, &[2], 0);
    until_logged(&site.swarm, &[2], "session opened");
    site.until_healed();
}
