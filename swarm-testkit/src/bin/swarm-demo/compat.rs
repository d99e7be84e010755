//! `cargo xtask compat`: one host that belongs to no swarm yet, and third-party tests of the Engine
//! API beside it.

use std::{
    ffi::OsString,
    path::PathBuf,
    process::{Command, ExitCode},
};

use anyhow::Context as _;
use swarm_testkit::lab::{self, Lab, Layer, Plan, Start, Underlay};

/// Names of images that such tests expect in Docker's registry. All of them are busybox here.
const IMAGES: &[&str] = &[
    "alpine",
    "alpine:3.10",
    "busybox",
    "fussybeaver/uhttpd",
    "hello-world:linux",
];

/// Runs the command with `DOCKER_HOST` naming the host's socket. How the command ends is how this
/// ends.
pub(crate) fn run(
    agent: PathBuf,
    manager: PathBuf,
    command: &[OsString],
) -> anyhow::Result<ExitCode> {
    let mut lab = Lab::start(&Plan {
        hosts: 1,
        underlay: Underlay::Switch,
        agent,
        manager,
    })?;
    push_images(&lab)?;
    let host = lab.host_mut(1);
    host.spawn_agent()?;
    let (program, arguments) = command.split_first().context("no command to run")?;
    let status = Command::new(program)
        .args(arguments)
        .env("DOCKER_HOST", format!("unix://{}", host.socket().display()))
        .status()
        .with_context(|| format!("cannot start {}", program.display()))?;
    Ok(if status.success() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn push_images(lab: &Lab) -> anyhow::Result<()> {
    let root = lab.directory().join("busybox");
    lab::busybox(&root)?;
    let layer = Layer::of(&root)?;
    let start = Start {
        command: &["httpd", "-f"],
        environment: &["PATH=/bin"],
        user: "",
    };
    IMAGES
        .iter()
        .try_for_each(|name| lab.push_to_hub_mirror(name, &layer, &start))
}
