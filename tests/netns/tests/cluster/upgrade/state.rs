//! State that the previous release has really written, through a live upgrade and a power cut.

use std::fs;

use anyhow::ensure;
use swarm_testkit::{
    lab::{Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::needs_this_release;

/// Commands whose output the upgrade must not change.
const LISTINGS: [&str; 6] = [
    "user ls --format={{.Name}}:{{.Role}}:{{.Services}}",
    "ban ls",
    "secret ls --format={{.ID}}:{{.Name}}",
    "volume ls --all-nodes --format={{.Name}}:{{.Home}}",
    "service inspect --format={{json(.CronStatus)}} report",
    "service inspect --format={{json(.PreviousSpec)}} db",
];

#[test]
fn an_upgrade_keeps_volume_homes_users_bans_cron_jobs_and_versions_of_secrets() {
    let mut lab = Lab::start(&Plan::of_previous_release(2).unwrap()).unwrap();
    lab.host_mut(1).add_option("--tls-addr=0.0.0.0:2376");
    let mut swarm = Swarm::with_defaults(lab, 1).unwrap();
    fill(&swarm);
    let (before, tasks) = (listings(&swarm).unwrap(), swarm.tasks().unwrap());
    let parts = [
        "ci:release:db",
        "203.0.113.0/24",
        ":key",
        "data:host2",
        "LastRun",
        "key",
    ];
    for (listing, part) in before.iter().zip(parts) {
        assert!(listing.contains(part), "{listing}");
    }

    for host in swarm.lab.hosts_mut() {
        host.install(&Plan::from_environment(2).unwrap());
        host.end_agent().unwrap();
        host.spawn_agent().unwrap();
    }
    let has_risen = || needs_this_release(&swarm, 1);
    wait::until_true("the feature level to rise", CONVERGE_TIMEOUT, has_risen).unwrap();
    until_listed(&swarm, &before);
    assert_eq!(swarm.tasks().unwrap(), tasks);

    swarm.run("service rollback --detach db").unwrap();
    until_database_has(&swarm, "first");
    swarm.lab.cut_power().unwrap();
    for host in swarm.lab.hosts_mut() {
        host.spawn_agent().unwrap();
    }
    until_database_has(&swarm, "first");
    assert!(swarm.run("ban ls").unwrap().contains("203.0.113.0/24"));
}

fn fill(swarm: &Swarm) {
    let (directory, image) = (swarm.lab.directory(), swarm.lab.web_image());
    let run = |line: &str| swarm.run(line).unwrap();
    let file = |content: &str| {
        fs::write(directory.join("key"), content).unwrap();
        directory.join("key").display().to_string()
    };
    run(&format!("secret create key {}", file("first")));
    let flags = "--secret=key --mount=src=data,dst=/data --label=swarm.volume.policy=keep \
                 --stop-grace-period=0s --restart-delay=0s";
    let task = swarm.start("db", 2, flags).unwrap();
    fs::write(format!("/proc/{}/root/data/rows", task.pid), "1").unwrap();
    // From here on only the volume's home keeps the task on host2.
    run("service update --constraint-rm=node.hostname==host2 db");
    run(&format!("secret update key {}", file("second")));
    until_database_has(swarm, "second");

    let output = directory.join("ci.tar");
    run(&format!(
        "user create ci --role=release --service=db -o {}",
        output.display()
    ));
    run("ban add 203.0.113.0/24");
    let job = "service create --name=report --mode=replicated-job";
    let job: Vec<_> = job.split(' ').collect();
    let rest = ["--label=swarm.cron.schedule=7 7 7 29 2 *", &image, "true"];
    swarm.manager().swarm(&[&job[..], &rest].concat()).unwrap();
    run("service update --force report");
    wait::until("the run to end", CONVERGE_TIMEOUT, || {
        let state = swarm.run("service inspect --format={{.CronStatus.LastRun.State}} report")?;
        ensure!(state.trim() == "succeeded", "{state}");
        Ok(())
    })
    .unwrap();
}

fn listings(swarm: &Swarm) -> anyhow::Result<Vec<String>> {
    LISTINGS.iter().map(|line| swarm.run(line)).collect()
}

fn until_listed(swarm: &Swarm, expected: &[String]) {
    wait::until("the same listings", CONVERGE_TIMEOUT, || {
        let listed = listings(swarm)?;
        ensure!(listed == expected, "{listed:#?} instead of {expected:#?}");
        Ok(())
    })
    .unwrap();
}

/// Waits until the only task runs on host2, with its row and this content of its secret.
fn until_database_has(swarm: &Swarm, secret: &str) {
    wait::until("the database", CONVERGE_TIMEOUT, || {
        let tasks = swarm.tasks()?;
        ensure!(tasks.len() == 1 && tasks[0].host == 2, "{tasks:?}");
        let files = tasks[0].exec(&["busybox", "cat", "/data/rows", "/run/secrets/key"])?;
        ensure!(files == format!("1{secret}"), "{files}");
        Ok(())
    })
    .unwrap();
}
