//! Reports in a swarm with hosts of 0.3.0.

use std::net::TcpStream;

use anyhow::ensure;
use swarm_testkit::{
    lab::{Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::{bundle::Bundle, json_rows, web};

/// Host 1 leads, and `old` has 0.3.0.
fn swarm(managers: usize, old: usize) -> Swarm {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let previous = Plan::of_oldest_peer(2).unwrap();
    lab.host_mut(old).install(&previous);
    Swarm::with_managers(lab, managers).unwrap()
}

/// Opens a connection on each host, and checks that each of the managers reports both.
fn check_flows_and_top(swarm: &Swarm, managers: &[usize]) {
    let (tasks, vip) = web(swarm);
    let connect = || Ok(TcpStream::connect(vip)?);
    let streams = [0, 1].map(|task| tasks[task].netns().run(connect).unwrap());
    for manager in managers.iter().map(|number| swarm.lab.host(*number)) {
        wait::until("the connections", CONVERGE_TIMEOUT, || {
            let flows = manager.swarm(&["flows", "--service=web"])?;
            for (node, stream) in ["host1", "host2"].iter().zip(&streams) {
                let client = stream.local_addr()?.to_string();
                let is_it = |line: &str| line.starts_with(node) && line.contains(&client);
                ensure!(flows.lines().any(is_it), "{flows}");
            }
            let top = json_rows(&manager.swarm(&["top", "--readings=1", "--format=json"])?);
            let on_app = top.iter().find(|row| row["Network"] == "app");
            ensure!(on_app.is_some_and(|row| row["Open"] == "2"), "{top:?}");
            Ok(())
        })
        .unwrap();
    }
}

#[test]
fn an_older_worker_reports_flows_and_drops_and_runs_commands() {
    let swarm = swarm(1, 2);
    check_flows_and_top(&swarm, &[1]);
    for command in ["drops", "verify"] {
        let output = swarm.manager().swarm_command().arg(command).output();
        let output = output.unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && !errors.contains("no report"),
            "{output:?}"
        );
    }
    let stats = ["service", "stats", "--no-stream", "--format={{.Node}}"];
    let stats = swarm
        .manager()
        .swarm_command()
        .args(stats)
        .output()
        .unwrap();
    let warning = String::from_utf8_lossy(&stats.stderr);
    assert!(
        warning.contains("node host2: its agent or the leader is too old"),
        "{stats:?}"
    );
    let matrix = swarm_tests_netns::api::get(swarm.manager(), "/traffic/matrix").unwrap();
    let mut failures = matrix["Failures"].as_array().unwrap().iter();
    let is_old = |it: &serde_json::Value| it["Node"] == "host2" && it["Kind"] == "unsupported";
    assert!(failures.any(is_old), "{matrix}");
    let bundle = Bundle::of(swarm.manager());
    assert!(bundle.read("nodes/host2-*/*").contains("Compared"));
    let missing = bundle.read("missing.txt");
    assert!(missing.contains("agent.log: its agent or"), "{missing}");
    let said = swarm.run("service exec --node host2 web busybox echo hello");
    assert_eq!(said.unwrap().trim(), "hello");
    assert_eq!(
        swarm.run("network test").unwrap().trim(),
        "host2 was not tested: it runs version 0.3.0, and the test needs 0.4.0.\n\
         There is no pair of nodes to test."
    );
}

#[test]
fn under_an_older_leader_managers_of_both_releases_get_the_flows_of_both() {
    let swarm = swarm(2, 1);
    check_flows_and_top(&swarm, &[1, 2]);
    let refusal = swarm.lab.host(2).swarm(&["network", "test"]).unwrap_err();
    assert!(
        refusal.to_string().contains("the leader is too old"),
        "{refusal}"
    );
    // That leader has stored no author, which does not make the change the swarm's own.
    let events = ["events", "--since=1", "--until=0s", "--filter=type=service"];
    let events = swarm.lab.host(2).swarm(&events).unwrap();
    assert!(
        events.contains("service create") && !events.contains("author"),
        "{events}"
    );
}
