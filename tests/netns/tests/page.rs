//! The page in Chromium, against a swarm of three hosts. The steps are in `swarm-ui/e2e/`.

use std::process::Stdio;

use swarm_testkit::lab::{self, Layer, Start};
use swarm_tests_netns::Swarm;

const STEPS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../swarm-ui/e2e/main.ts");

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
    let swarm = Swarm::up(3).unwrap();
    push_images(&swarm);
    let (manager, directory) = (swarm.manager(), swarm.lab.directory());
    let socket = format!("unix://{}", manager.socket().display());
    let mut node = manager.netns().command("node");
    node.args(["--experimental-strip-types", STEPS])
        .env("SWARM_HOST", socket)
        .env("AGENT_PID", manager.agent_pid().unwrap().to_string())
        .env("CHROMIUM", lab::find_binary("chromium").unwrap())
        // What the browser writes is removed with the lab.
        .env("HOME", directory)
        .env("TMPDIR", directory)
        .env("no_proxy", "*");
    let status = node.stdin(Stdio::null()).status().unwrap();
    assert!(status.success(), "a step has failed; its output is above");
}
