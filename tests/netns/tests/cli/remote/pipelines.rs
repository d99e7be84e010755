//! The scripts for pipelines end with an error, with Docker's client and with ours.

use std::fs;

use swarm_testkit::lab::{Lab, Plan};
use swarm_tests_netns::Swarm;

use super::{Laptop, PIPELINE, users::import};

const RELEASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/release.sh");

/// `app` never converges, and is the first in the alphabet.
const STACK: &str = "
services:
  app: {image: $IMAGE, entrypoint: 'false'}
  migrate:
    image: $IMAGE
    entrypoint: [sh, -c, exit 3]
    deploy: {mode: replicated-job, restart_policy: {condition: none}}
  report:
    image: $IMAGE
    deploy: {mode: replicated-job, labels: {swarm.cron.schedule: 0 0 29 2 *}}
";

#[test]
fn a_failed_job_and_a_missing_image_of_a_cron_job_fail_the_pipeline() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.hosts_mut()[0].add_option("--tls-addr=0.0.0.0:2376");
    let swarm = Swarm::with_managers(lab, 1).unwrap();
    let laptop = Laptop::of(&swarm);
    fs::write(laptop.home.join("stack.yml"), STACK).unwrap();
    let socket = swarm.manager().socket();
    let variables = format!(
        "DOCKER_HOST=unix://{} SSH_KEY=unused SSH_KNOWN_HOSTS=unused",
        socket.display()
    );
    let deploy = format!("{variables} {PIPELINE} stack.yml st");
    laptop.fails(&deploy, "the run has failed with exit code 3");
    let ours = format!("swarm -H unix://{} stack deploy", socket.display());
    let ours = format!("{ours} --detach=false -c stack.yml st");
    laptop.fails(&ours, "job st_migrate failed: 1 out of 1 tasks");

    swarm.run("service rm st_app").unwrap();
    import(
        &laptop,
        "ci",
        "--role release --service st_migrate,st_report",
    );
    let image = "service inspect --format={{.Spec.TaskTemplate.ContainerSpec.Image}} st_report";
    let before = swarm.run(image).unwrap();
    for path in ["$PATH", "ours:$PATH"] {
        let release = format!("PATH={path} SWARM_USER=$(base64 <ci.tar) {RELEASE}");
        laptop.fails(&format!("{release} st_migrate $IMAGE"), "non-zero exit (3)");
        let missing = format!("{release} st_report ${{IMAGE%:*}}:missing");
        laptop.fails(&missing, "was not found in its registry");
        assert_eq!(swarm.run(image).unwrap(), before);
        laptop.ok(&format!("{release} st_report $IMAGE"));
    }
}
