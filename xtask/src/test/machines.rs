//! The package on emulated Debian machines: builds what `tests/machines` needs, and runs it.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::PathBuf,
    process::Stdio,
};

use anyhow::Context as _;

use super::report::Count;
use crate::{
    build::{self, Compiler, previous_release, rustc_wrapper},
    dist,
    phase::phase,
    process,
    setup::debian,
    workspace,
};

/// (package, its binary)
const TOOLS: [(&str, &str); 3] = [
    ("mmdebstrap", "mmdebstrap"),
    ("e2fsprogs", "debugfs"),
    ("openssh-client", "ssh"),
];

pub(super) fn run() -> anyhow::Result<Count> {
    debian::ensure_qemu()?;
    for (package, program) in TOOLS {
        debian::ensure(package, program)?;
    }
    let image = phase("base image", base_image)?;
    let (_, previous) = previous_release::locate()?;
    let deb = dist::deb(&build::build(Compiler::Optimising, &[])?)?;
    process::run(rustc_wrapper::cargo()?.args(["build", "--package=swarm-tests-machines"]))?;

    let mut test = process::command(workspace::target().join("debug/swarm-machines"))
        .env("SWARM_MACHINES_IMAGE", image)
        .env("SWARM_DEB", deb)
        .env("SWARM_PREVIOUS_AGENT", previous.agent)
        .env("SWARM_PREVIOUS_MANAGER", previous.manager)
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot start swarm-machines")?;
    let mut count = Count::default();
    for line in BufReader::new(test.stdout.take().context("the output is piped")?).lines() {
        let line = line?;
        println!("{line}");
        count.read(&line);
    }
    if !test.wait()?.success() {
        count.failed = count.failed.max(1);
    }
    Ok(count)
}

/// The directory of the base image. It is built again when its script has changed.
fn base_image() -> anyhow::Result<PathBuf> {
    let script = workspace::root().join("tests/machines/build-image.sh");
    let image = workspace::target().join("machines/image");
    let built_by = image.join("build-image.sh");
    if fs::read(&built_by).ok() != Some(fs::read(&script)?) {
        process::run(process::command(&script).arg(debian::mirror()?).arg(&image))?;
        fs::copy(script, built_by)?;
    }
    Ok(image)
}
