//! The package on emulated Debian machines: builds what `tests/machines` needs, and runs it.

use std::{fs, path::PathBuf};

use crate::{
    build::{self, Compiler, release},
    dist,
    phase::phase,
    process,
    setup::apt,
    workspace,
};

/// (package, its binary)
const TOOLS: [(&str, &str); 3] = [
    ("mmdebstrap", "mmdebstrap"),
    ("e2fsprogs", "debugfs"),
    ("openssh-client", "ssh"),
];

pub(super) fn run() -> anyhow::Result<()> {
    apt::ensure_qemu()?;
    for (package, program) in TOOLS {
        apt::ensure(package, program)?;
    }
    let image = phase("base image", base_image)?;
    let version = release::previous()?;
    let mut previous = release::build(&version)?;
    let binaries = build::with_page(Compiler::Optimising, &[])?;
    previous.page.clone_from(&binaries.page); // a release's page is not kept
    let (deb, previous_deb) = (
        dist::deb(&binaries)?,
        dist::release_deb(&version, &previous)?,
    );
    build::build(Compiler::Plain, &["swarm-tests-machines"])?;
    process::run(
        process::command(workspace::target().join("debug/swarm-machines"))
            .env("SWARM_MACHINES_IMAGE", image)
            .env("SWARM_DEB", deb)
            .env("SWARM_PREVIOUS_DEB", previous_deb),
    )
}

/// The directory of the base image. It is built again when its script has changed.
fn base_image() -> anyhow::Result<PathBuf> {
    let script = workspace::root().join("tests/machines/build-image.sh");
    let image = workspace::target().join("machines/image");
    let built_by = image.join("build-image.sh");
    if fs::read(&built_by).ok() != Some(fs::read(&script)?) {
        process::run(process::command(&script).arg(apt::mirror()?).arg(&image))?;
        fs::copy(script, built_by)?;
    }
    Ok(image)
}
