//! What an operator sees of a swarm with two managers: who changed it, what it uses, and what is
//! wrong with it.

use anyhow::ensure;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::{Laptop, users::import};

/// Each is part of one line of `events`.
const CHANGES: [[&str; 2]; 9] = [
    ["node create", "author=token:"],
    ["user create", "author=uid:0@host1, name=jo"],
    ["network create", "author=uid:0@host2, name=back"],
    ["secret create", "author=jo, name=key"],
    ["config remove", "author=jo, name=conf"],
    ["swarm update", "author=jo, changed=settings,"],
    ["node update", "author=jo, name=host1"],
    ["service update", "author=jo, name=web"],
    ["author=system:swarm", "updatestate.new=rollback_started"],
];

#[test]
fn every_manager_shows_the_authors_the_usage_and_the_problems_of_the_swarm() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    lab.host_mut(2).add_option("--tls-addr=0.0.0.0:2376");
    let mut swarm = Swarm::with_managers(lab, 2).unwrap();
    // The second manager is a follower.
    let (laptop, follower) = (Laptop::of(&swarm), swarm.lab.host(2));
    let flags = format!("--role admin --address {}", follower.ip());
    import(&laptop, "jo", &flags);
    let network = ["network", "create", "--driver=overlay", "back"];
    follower.docker(&network).unwrap();
    laptop.ok("export DOCKER_CONTEXT=jo
         echo a | docker secret create key -
         echo a | docker config create conf -
         docker config rm conf
         docker swarm update --task-history-limit 7
         docker node update --label-add a=b host1
         create='docker service create -d --stop-grace-period 0s'
         $create --name web --update-failure-action rollback $IMAGE
         $create --name stuck --constraint node.labels.a==c $IMAGE
         $create --name busy --mode global --limit-cpu 0.1 --limit-memory 64m $IMAGE \
           sh -c 'while :; do :; done'
         docker service update -d --entrypoint /nosuch web");
    for host in [1, 2] {
        until_changes_are_listed(swarm.lab.host(host));
    }
    assert_discover_sees_no_author(follower);
    until_usage_is_shown(follower);
    until_problem(follower, "missing-replicas stuck: no suitable node");

    // A manager outlives its agent, and has the events for the next one.
    swarm.lab.host_mut(2).kill_agent().unwrap();
    until_named_as_silent(swarm.manager(), "host2");
    swarm.lab.host_mut(2).spawn_agent().unwrap();
    until_changes_are_listed(swarm.lab.host(2));

    swarm.lab.host_mut(2).kill_agent().unwrap();
    let manager = Pid::from_raw(swarm.lab.host(2).manager_pid().unwrap());
    kill(manager, Signal::SIGKILL).unwrap();
    until_problem(swarm.manager(), "quorum : 1 of 2 managers reply");
}

fn until_changes_are_listed(host: &Host) {
    wait::until("the changes with their authors", CONVERGE_TIMEOUT, || {
        let events = host.docker(&["events", "--since=1", "--until=0s"])?;
        for parts in CHANGES {
            let is_it = |line: &&str| parts.iter().all(|part| line.contains(part));
            let count = events.lines().filter(is_it).count();
            ensure!(count == 1, "{count} times {parts:?}:\n{events}");
        }
        Ok(())
    })
    .unwrap();
}

fn assert_discover_sees_no_author(host: &Host) {
    let socket = format!("unix://{}", host.read_only_socket().display());
    let events = |filter: &str| {
        let mut docker = host.docker_command();
        docker.env("DOCKER_HOST", &socket);
        docker.args(["events", "--since=1", "--until=0s", "--filter", filter]);
        swarm_testkit::netns::run(&mut docker).unwrap()
    };
    let all = events("scope=swarm");
    assert!(all.contains("name=web"), "{all}");
    assert!(!all.contains("author") && !all.contains("changed"), "{all}");
    assert_eq!(events("label=author=jo"), "");
}

fn rows(host: &Host, command: &str) -> anyhow::Result<Vec<Value>> {
    let words = format!("{command} --no-stream --format=json");
    let printed = host.swarm(&words.split(' ').collect::<Vec<_>>())?;
    printed.lines().map(|row| Ok(row.parse()?)).collect()
}

fn percent(row: &Value, name: &str) -> anyhow::Result<f64> {
    let text = row[name].as_str().unwrap_or_default();
    Ok(text.trim_end_matches('%').parse()?)
}

/// Each task of `busy` uses all of its tenth of a CPU.
fn until_usage_is_shown(host: &Host) {
    wait::until("the usage", CONVERGE_TIMEOUT, || {
        let mut tasks = rows(host, "service stats busy")?;
        tasks.sort_by_key(|row| row["Node"].to_string());
        let nodes = rows(host, "node stats")?;
        ensure!([tasks.len(), nodes.len()] == [2, 2], "{tasks:?} {nodes:?}");
        for (task, node) in tasks.iter().zip(&nodes) {
            ensure!(task["Node"] == node["Hostname"], "{task} {node}");
            ensure!((5.0..15.0).contains(&percent(task, "CPUPerc")?), "{task}");
            ensure!(
                task["CPULimit"] == "10.00%" && task["PIDs"] == "1",
                "{task}"
            );
            let memory = task["MemUsage"].as_str().unwrap_or_default();
            ensure!(memory.ends_with("iB / 64MiB"), "{task}");
            for name in ["CPUPerc", "MemPerc", "TaskCPUPerc"] {
                let share = percent(node, name)?;
                ensure!(share > 0.0 && share <= 100.0, "{node}");
            }
        }
        Ok(())
    })
    .unwrap();
}

fn until_named_as_silent(host: &Host, silent: &str) {
    wait::until("the warning", CONVERGE_TIMEOUT, || {
        let words = ["node", "stats", "--no-stream", "--format={{.Hostname}}"];
        let output = host.swarm_command().args(words).output()?;
        let warning = format!("no report from node {silent}: ");
        ensure!(output.stderr.starts_with(warning.as_bytes()), "{output:?}");
        ensure!(output.status.success(), "{output:?}");
        ensure!(output.stdout == b"host1\n", "{output:?}");
        Ok(())
    })
    .unwrap();
}

/// `wanted` is how `KIND NAME: CAUSE` begins.
fn until_problem(host: &Host, wanted: &str) {
    let socket = host.socket().display().to_string();
    let words = [
        "-s",
        "--unix-socket",
        &socket,
        "http://localhost/swarm.v1/problems",
    ];
    wait::until(wanted, CONVERGE_TIMEOUT, || {
        let reply: Value = host.exec("curl", &words)?.parse()?;
        let is_it = |problem: &Value| {
            let [kind, name, cause] =
                ["Kind", "Name", "Cause"].map(|it| problem[it].as_str().unwrap_or_default());
            format!("{kind} {name}: {cause}").starts_with(wanted)
        };
        let mut problems = reply["Problems"].as_array().into_iter().flatten();
        ensure!(problems.any(is_it), "{reply}");
        Ok(())
    })
    .unwrap();
}
