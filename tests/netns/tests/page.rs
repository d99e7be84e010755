//! The page in Chromium, against a real swarm. The steps are in `swarm-ui/e2e/`.

use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
};

use swarm_testkit::lab::{self, Layer, Start};
use swarm_tests_netns::Swarm;

const STEPS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../swarm-ui/e2e");

/// Pushes `app:1` and `app:2`: busybox, with its tag in `VERSION`.
fn push_images(swarm: &Swarm) {
    let root = swarm.lab.directory().join("app");
    lab::busybox(&root).unwrap();
    let layer = Layer::of(&root).unwrap();
    for tag in ["1", "2"] {
        let version = format!("VERSION={tag}");
        let start = Start {
            command: &["sh"],
            environment: &["PATH=/bin", &version],
            user: "",
        };
        let name = format!("app:{tag}");
        swarm.lab.push_to_hub_mirror(&name, &layer, &start).unwrap();
    }
}

#[test]
fn an_operator_finds_faults_and_acts_on_them_in_a_browser() {
    run("main.ts", 3);
}

#[test]
fn an_operator_understands_incidents_in_a_browser() {
    run("incidents.ts", 2);
}

#[expect(clippy::print_stdout, reason = "the steps' output explains a failure")]
fn run(script: &str, hosts: usize) {
    let mut swarm = Swarm::up(hosts).unwrap();
    push_images(&swarm);
    let (manager, directory) = (swarm.manager(), swarm.lab.directory());
    let socket = format!("unix://{}", manager.socket().display());
    let worker = format!("unix://{}", swarm.lab.host(2).socket().display());
    let mut node = manager.netns().command("node");
    node.args(["--experimental-strip-types", &format!("{STEPS}/{script}")])
        .env("SWARM_HOST", socket)
        .env("HOST2", worker)
        .env("AGENT_PID", manager.agent_pid().unwrap().to_string())
        .env("CHROMIUM", lab::find_binary("chromium").unwrap())
        // What the browser writes is removed with the lab.
        .env("HOME", directory)
        .env("TMPDIR", directory)
        .env("no_proxy", "*");
    node.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut steps = node.spawn().unwrap();
    for line in BufReader::new(steps.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        println!("{line}");
        if line == "start the agent" {
            let manager = swarm.lab.host_mut(1);
            manager.kill_agent().unwrap();
            manager.spawn_agent().unwrap();
        }
    }
    let status = steps.wait().unwrap();
    assert!(status.success(), "a step has failed; its output is above");
}
