//! `status --bundle` on a manager, on a worker and without a quorum.

use std::{fs, process::Command};

use anyhow::ensure;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, api};

const SECRET: &str = "planted-secret";
const VARIABLE: &str = "planted-variable";
const STANDALONE: &str = "planted-standalone";
const PASSWORD: &str = "planted-password";

/// An archive, read by the system's tar.
pub(super) struct Bundle(String);

impl Bundle {
    pub(super) fn of(host: &Host) -> Self {
        let path = host.state_dir().with_file_name("bundle.tar.gz");
        let path = path.display().to_string();
        host.swarm(&["status", "--bundle", &path]).unwrap();
        Self(path)
    }

    /// The text of the files that match. Fails if none does.
    pub(super) fn read(&self, pattern: &str) -> String {
        let pattern = format!("swarm-bundle/{pattern}");
        run(Command::new("tar").args(["-xzOf", &self.0, "--wildcards", &pattern])).unwrap()
    }

    fn has(&self, pattern: &str, wanted: &str) {
        let text = self.read(pattern);
        assert!(text.contains(wanted), "{pattern} lacks {wanted}: {text}");
    }

    fn lacks(&self, planted: &[String]) {
        let all = self.read("*");
        for value in planted {
            assert_eq!(all.lines().find(|line| line.contains(value)), None);
        }
    }
}

/// Gives host 3 a task and a container with confidential values, and a task whose health check
/// prints them. Returns those values, and the swarm's tokens.
fn plant(swarm: &Swarm) -> Vec<String> {
    let (manager, worker) = (swarm.manager(), swarm.lab.host(3));
    let (directory, image) = (swarm.lab.directory(), swarm.lab.web_image());
    let auth = BASE64_STANDARD.encode(format!("jo:{PASSWORD}"));
    let config = json!({"auths": {swarm.lab.registry(): {"auth": auth}}});
    fs::write(directory.join("config.json"), config.to_string()).unwrap();
    let file = directory.join("secret");
    fs::write(&file, SECRET).unwrap();
    let create = format!("secret create key {}", file.display());
    swarm.run(&create).unwrap();
    let flags = format!(
        "service create --quiet --constraint=node.hostname==host3 --secret=key \
         --env=KEY={VARIABLE} --label=users=planted-label --container-label=users=planted-label \
         --with-registry-auth --update-monitor=1ms"
    );
    let probe = "--health-cmd=busybox cat /run/secrets/key; echo $KEY; exit 1";
    let sick = "--name=sick --detach --health-interval=100ms --restart-condition=none";
    let sick = sick.split(' ').chain([probe]).collect();
    for more in [vec!["--name=web", "--detach"], sick] {
        let mut command = manager.swarm_command();
        command.env("DOCKER_CONFIG", directory);
        run(command.args(flags.split(' ')).args(more).arg(&image)).unwrap();
    }
    swarm.until_serving("web", 1).unwrap();
    wait::until("the probe's output in a problem", CONVERGE_TIMEOUT, || {
        let problems = api::get(manager, "/swarm.v1/problems")?.to_string();
        ensure!(problems.contains(VARIABLE), "{problems}");
        assert!(!problems.contains(SECRET), "{problems}");
        Ok(())
    })
    .unwrap();
    let env = format!("--env=KEY={STANDALONE}");
    worker.swarm(&["create", &env, &image]).unwrap();

    swarm.run("swarm update --autolock").unwrap();
    let token = swarm.worker_token().unwrap();
    // The audit log has the path of each request, so a value in place of a name reaches the log.
    for value in [SECRET, VARIABLE, STANDALONE, PASSWORD, &token] {
        worker.swarm(&["kill", value]).unwrap_err();
        assert!(fs::read_to_string(worker.log()).unwrap().contains(value));
    }
    manager.swarm(&["kill", VARIABLE]).unwrap_err();
    let tokens = ["swarm join-token -q manager", "swarm unlock-key -q", "ui"];
    let tokens = tokens.map(|command| swarm.run(command).unwrap());
    let ends = tokens.iter().chain([&token]).map(|it| it.trim());
    let ends = ends.map(|it| it[it.len() - 20..].to_owned());
    ends.chain([auth]).collect()
}

#[test]
fn a_bundle_has_the_files_of_all_nodes_that_reply_and_nothing_confidential() {
    let mut lab = Lab::start(&Plan::from_environment(3).unwrap()).unwrap();
    // At this level, the log has the error of each task.
    lab.host_mut(3)
        .set_variable("SWARM_LOG", "info,swarm_agent::worker=debug");
    let mut swarm = Swarm::with_managers(lab, 2).unwrap();
    let mut planted = plant(&swarm);
    planted.push(SECRET.to_owned());
    let everything = [&planted[..], &["planted".to_owned()]].concat();

    let bundle = Bundle::of(swarm.manager());
    bundle.lacks(&everything);
    assert_eq!(bundle.read("missing.txt").trim(), "");
    bundle.has("status.json", "sick");
    bundle.has("events.jsonl", "sick");
    bundle.has("nodes.json", env!("CARGO_PKG_VERSION"));
    for host in ["host1", "host2", "host3"] {
        let file = |name| format!("nodes/{host}-*/{name}");
        bundle.has(&file("check.txt"), "containerd");
        bundle.has(&file("drops.json"), "[");
        bundle.has(&file("verify.json"), "Compared");
        bundle.has(&file("agent.log"), "serving the Engine API");
    }
    bundle.has("nodes/host2-*/manager.log", "manager is ready");
    bundle.has("nodes/host3-*/agent.log", "/containers/[redacted]/kill");

    let bundle = Bundle::of(swarm.lab.host(3));
    bundle.lacks(&everything);
    bundle.has("nodes/host3-*/agent.log", "/containers/[redacted]/kill");
    bundle.has(
        "missing.txt",
        "other nodes: This node is not a swarm manager",
    );

    swarm.lab.host_mut(3).kill_agent().unwrap();
    Bundle::of(swarm.manager()).has("missing.txt", "nodes/host3-");

    let manager = Pid::from_raw(swarm.lab.host(2).manager_pid().unwrap());
    swarm.lab.host_mut(2).kill_agent().unwrap();
    kill(manager, Signal::SIGKILL).unwrap();
    wait::until("the loss of the quorum", CONVERGE_TIMEOUT, || {
        let problems = api::get(swarm.manager(), "/swarm.v1/problems")?;
        ensure!(problems["HasQuorum"] == false, "{problems}");
        Ok(())
    })
    .unwrap();
    let bundle = Bundle::of(swarm.manager());
    bundle.lacks(&planted);
    bundle.has("status.json", "quorum");
    bundle.has("nodes/host1-*/manager.log", "manager is ready");
    bundle.has("missing.txt", "other nodes: ");
}
