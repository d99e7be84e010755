//! Records the table of names with the one-node swarm at `DOCKER_HOST`: `swarm-record-names IMAGE`
//! deploys two stacks with an image of busybox, and without an argument it prints the table.

use std::{io::Write as _, process::Command};

use swarm_tests_netns::names;

fn main() -> anyhow::Result<()> {
    let docker = || Command::new("docker");
    match std::env::args().nth(1) {
        Some(image) => names::deploy(&docker, &image),
        None => Ok(std::io::stdout().write_all(names::table(&docker)?.as_bytes())?),
    }
}
