//! The executor's tests with other releases of containerd than this machine's. Their packages are
//! unpacked below `target/`; nothing is installed.

use std::{env, fs, path::PathBuf};

use anyhow::Context as _;

use super::{
    binaries::{self, Concurrency, TestBinary},
    report::Count,
};
use crate::{build::Binaries, phase::phase, process, setup::debian::PrivateSource, workspace};

/// Debian's suites with containerd 1.6, 1.7 and 2.x.
const SUITES: [&str; 3] = ["bookworm", "trixie", "sid"];
/// The test binaries that start a containerd.
const TEST_BINARIES: [&str; 4] = ["containers", "contract", "images", "restart"];

pub(super) fn run(
    programs: &[TestBinary],
    concurrency: &Concurrency,
    binaries: &Binaries,
) -> anyhow::Result<Count> {
    let mut total = Count::default();
    for suite in SUITES {
        let directory = phase(suite, || unpack(suite))?;
        let usual = process::search_path();
        let path = env::join_paths([directory].into_iter().chain(env::split_paths(&usual)))?;
        for program in binaries::named(programs, &TEST_BINARIES)? {
            let mut test = binaries::command(program, concurrency, binaries);
            test.env("PATH", &path);
            let title = format!("{} with the containerd of {suite}", program.name());
            total.add(binaries::counted(&mut test, &title, concurrency)?);
        }
    }
    Ok(total)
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
