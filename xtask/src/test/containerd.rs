//! The executor's tests with other releases of containerd than this machine's. Their packages are
//! unpacked below `target/`; nothing is installed.

use std::{env, fs, path::PathBuf, process::Command};

use anyhow::Context as _;

use crate::{phase::phase, process, setup::apt::PrivateSource, workspace};

/// Debian's suites with containerd 1.6, 1.7 and 2.x.
const SUITES: [&str; 3] = ["bookworm", "trixie", "sid"];

pub(super) fn run(tests: &mut Command) -> anyhow::Result<()> {
    for suite in SUITES {
        let directory = phase(suite, || unpack(suite))?;
        let usual = process::search_path();
        let path = env::join_paths([directory].into_iter().chain(env::split_paths(&usual)))?;
        process::run(tests.env("PATH", path))
            .with_context(|| format!("with the containerd of {suite}"))?;
    }
    Ok(())
}

/// The directory with a suite's containerd and its shim.
fn unpack(suite: &str) -> anyhow::Result<PathBuf> {
    let directory = workspace::tools().join(format!("containerd-{suite}"));
    if !directory.exists() {
        let source = PrivateSource::open(suite)?;
        let version = source.versions("containerd")?.into_iter().next();
        let version = version.context("the suite has no containerd")?;
        let unfinished = directory.with_extension("new");
        fs::create_dir_all(&unfinished)?;
        source.unpack("containerd", &version, &unfinished)?;
        fs::rename(unfinished, &directory)?;
    }
    Ok(directory.join("usr/bin"))
}
