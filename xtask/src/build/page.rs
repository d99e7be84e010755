//! The web page's bundle. The agent reads it from a directory beside its binary, which here is a
//! link to `swarm-ui/dist`, so an edit of the page needs no Rust build.

use std::fs;

use super::Binaries;
use crate::{phase::phase, process, setup::page, workspace};

/// Bundles the page for these binaries, unless no source has changed.
pub(super) fn build(binaries: &Binaries) -> anyhow::Result<()> {
    let bundle = page::directory().join("dist");
    let built = workspace::target().join("swarm-ui.built");
    let mut newer = process::command("find");
    newer.current_dir(page::directory());
    newer.args(["src", "build.mjs", "package-lock.json", "tsconfig.json"]);
    let newer = process::output(newer.arg("-newer").arg(&built));
    if !(bundle.exists() && newer.is_ok_and(|files| files.is_empty())) {
        // Its time is the build's start, so that an edit during the build counts.
        let begun = built.with_extension("begun");
        fs::write(&begun, "\n")?;
        let mut npm = page::npm("run --silent build");
        phase("web page", || process::run(&mut npm))?;
        fs::rename(begun, built)?;
    }
    let mut link = process::command("ln");
    process::run(link.arg("-sfT").args([&bundle, &binaries.page]))
}
