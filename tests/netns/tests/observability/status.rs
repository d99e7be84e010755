//! `swarm-manager status` with real faults: those that agents find, and a lost quorum.

use std::{fs, process::Command, time::Duration};

use anyhow::ensure;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use swarm_testkit::{lab::Host, netns::run, wait};
use swarm_tests_netns::{Swarm, until_page};

use super::Running;

/// The probes take half a minute for a fault, and a denial is reported for one.
const FINDING_TIMEOUT: Duration = Duration::from_mins(2);

/// Waits until the problems are exactly those whose lines `KIND NAME: SUMMARY: CAUSE` begin so.
pub(crate) fn until_problems(host: &Host, wanted: &[&str]) -> Value {
    wait::until(&format!("{wanted:?}"), FINDING_TIMEOUT, || {
        let output = host
            .swarm_command()
            .args(["status", "--format=json"])
            .output()?;
        let status: Value = serde_json::from_slice(&output.stdout)?;
        let line = |problem: &Value| {
            let [kind, name, summary, cause] =
                ["Kind", "Name", "Summary", "Cause"].map(|it| problem[it].as_str().unwrap());
            format!("{kind} {name}: {summary}: {cause}")
        };
        let lines: Vec<_> = status["Problems"]
            .as_array()
            .unwrap()
            .iter()
            .map(line)
            .collect();
        let mut pairs = lines.iter().zip(wanted);
        let is_wanted =
            lines.len() == wanted.len() && pairs.all(|(it, start)| it.starts_with(start));
        ensure!(is_wanted, "{lines:#?}");
        assert_eq!(output.status.code(), Some((!wanted.is_empty()).into()));
        Ok(status)
    })
    .unwrap()
}

#[test]
fn background_probes_find_a_blocked_path_and_a_node_that_is_cut_off() {
    let swarm = Swarm::up(3).unwrap();
    let worker = swarm.lab.host(2);
    until_problems(worker, &[]);
    assert_eq!(
        worker.swarm(&["status"]).unwrap(),
        "Managers:   1 of 1 reachable, host1 leads\n\
         Nodes:      3 of 3 ready\n\
         Services:   0, with 0 of 0 tasks running\n\
         Data path:  probes between 3 nodes find no fault\n\
         \n\
         No problems.\n"
    );
    let watch = Running::start(&swarm, worker.swarm_command().args(["status", "--watch"]));
    swarm.lab.drop_matching(1, 3, "udp dport 4789").unwrap();
    until_problems(worker, &["path host1: the overlay path to host3 is broken"]);
    watch.until(&["No problems.", "next:  swarm-manager network test"]);
    swarm.lab.drop_matching(3, 2, "udp dport 4789").unwrap();
    until_problems(worker, &["cut-off host3: "]);
    swarm.lab.heal().unwrap();
    until_problems(worker, &[]);
    let flows = worker.datapath(&["flows"]).unwrap();
    assert!(!flows.contains(":1012"), "{flows}");
}

#[test]
fn a_blocked_tunnel_and_a_closed_port_are_problems_until_they_end() {
    let swarm = Swarm::up(2).unwrap();
    for (from, to) in [(1, 2), (2, 1)] {
        swarm.lab.drop_matching(from, to, "udp dport 7946").unwrap();
    }
    swarm
        .run("network create --driver overlay --opt encrypted app")
        .unwrap();
    swarm.start("client", 1, "--network=app").unwrap();
    swarm.start("db", 2, "--network=app").unwrap();
    swarm
        .run("service update --detach --publish-add=8080:81 db")
        .unwrap();
    let expected = [
        "path host1: its encrypted networks do not reach host2",
        "port-closed db: db.1 runs with a closed published port",
    ];
    until_problems(swarm.manager(), &expected);
    swarm.lab.heal().unwrap();
    swarm
        .run("service update --detach --publish-rm=81 db")
        .unwrap();
    until_problems(swarm.manager(), &[]);
}

#[test]
fn without_a_quorum_every_node_names_the_missing_managers_and_the_way_back() {
    let swarm = Swarm::up_with(4, 3).unwrap();
    until_problems(swarm.lab.host(4), &[]);
    let signal = |signal| {
        for host in [1, 2] {
            let manager = swarm.lab.host(host).manager_pid().unwrap();
            kill(Pid::from_raw(manager), signal).unwrap();
        }
    };
    signal(Signal::SIGSTOP);
    let [first, second] = [1, 2].map(|host| swarm.lab.host(host).ip());
    let lost = format!(
        "quorum : the quorum is lost: tasks keep running, but nothing can be changed: 1 of 3 managers \
         reply, and the quorum is 2: no reply from host1 ({first}:2377), host2 ({second}:2377). \
         Only if they are gone for good and stay off, force a new cluster on one remaining manager"
    );
    for host in [1, 3, 4] {
        let status = until_problems(swarm.lab.host(host), &[&lost]);
        let remedy = status["Problems"][0]["Remedy"].as_str().unwrap();
        assert!(status["HasQuorum"] == false && !remedy.contains("--force-new-cluster"));
    }
    signal(Signal::SIGCONT);
    until_problems(swarm.lab.host(4), &[]);
}

#[test]
fn a_rollback_has_the_health_checks_output_which_a_worker_does_not_get() {
    let swarm = Swarm::up(2).unwrap();
    let (manager, worker) = (swarm.manager(), swarm.lab.host(2));
    let flags = [
        "--health-cmd=case $VERSION in bad) echo no database; exit 1;; esac",
        "--health-interval=200ms",
        "--health-retries=1",
        "--stop-grace-period=1s",
        "--update-failure-action=rollback",
    ];
    swarm.create("app", 1, &flags).unwrap();
    swarm
        .run("service update --detach --env-add=VERSION=bad app")
        .unwrap();
    let rolled_back = "rolled-back app: its last update has failed, and was rolled back: ";
    let status = until_problems(manager, &[rolled_back]);
    let cause = status["Problems"][0]["Cause"].as_str().unwrap();
    assert!(
        cause.ends_with("health check: no database (exit code 1)"),
        "{cause}"
    );
    let status = until_problems(worker, &[rolled_back]);
    assert!(!status.to_string().contains("no database"), "{status}");
    // The same specification is no update while its rollout is under way.
    wait::until("the end of the rollback", FINDING_TIMEOUT, || {
        let state = swarm.run("service inspect --format={{.UpdateStatus.State}} app")?;
        ensure!(state.trim() == "rollback_completed", "{state}");
        Ok(())
    })
    .unwrap();
    swarm.run("service update --detach app").unwrap();
    until_problems(manager, &[]);
}

#[test]
fn agents_report_denied_connections_and_a_full_disk_until_they_end() {
    let swarm = Swarm::up(2).unwrap();
    swarm.run("network create --driver overlay app").unwrap();
    let client = swarm.start("client", 1, "--network=app").unwrap();
    let flags = "--network=app --label=swarm.policy.allow=none";
    let server = swarm
        .start("db", 2, flags)
        .unwrap()
        .on_app()
        .unwrap()
        .address;
    let volumes = swarm.lab.host(2).state_dir().join("containers/volumes");
    fs::create_dir_all(&volumes).unwrap();
    let mut mount = Command::new("mount");
    run(mount
        .args(["-t", "tmpfs", "-o", "size=1m", "none"])
        .arg(&volumes))
    .unwrap();
    fs::write(volumes.join("filler"), vec![1; 960 << 10]).unwrap();
    let connect =
        || std::net::TcpStream::connect_timeout(&(server, 80).into(), Duration::from_secs(1));
    client.netns().run(|| Ok(connect()?)).unwrap_err();
    let expected = [
        "disk-full host2: a disk is nearly full: the file system of ",
        "policy-denied client: a policy denies its connections: no rule allows db:80/tcp",
    ];
    until_problems(swarm.manager(), &expected);
    fs::remove_file(volumes.join("filler")).unwrap();
    swarm
        .run("service update --detach --label-add=swarm.policy.allow=client db")
        .unwrap();
    until_page(&client.netns(), (server, 80)).unwrap();
    until_problems(swarm.manager(), &[]);
}
