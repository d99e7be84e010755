//! What the web page is built with: Node.js, and the packages of its lock file. The machine's own
//! Node.js is used if it is new enough, so that the README's commands need no micromamba.

use std::{fs, path::PathBuf, process::Command};

use anyhow::ensure;

use super::conda;
use crate::{process, workspace};

/// The major version that `swarm-ui/package.json` requires.
const OLDEST_NODE: u32 = 26;
const LOCK: &str = "package-lock.json";

/// The page's source.
pub(crate) fn directory() -> PathBuf {
    workspace::root().join("swarm-ui")
}

/// npm in that directory.
pub(crate) fn npm(words: &str) -> Command {
    let mut npm = process::command("npm");
    npm.args(words.split(' ')).current_dir(directory());
    npm.env("npm_config_update_notifier", "false");
    npm
}

fn has_node() -> bool {
    let version = process::output(process::command("node").arg("--version")).unwrap_or_default();
    let major = version.trim_start_matches('v').split('.').next();
    major.and_then(|it| it.parse().ok()) >= Some(OLDEST_NODE)
        && (conda::npm().exists() || process::find("npm").is_some())
}

fn ensure_node() -> anyhow::Result<()> {
    if has_node() {
        return Ok(());
    }
    ensure!(
        conda::is_available(),
        "the web page needs Node.js {OLDEST_NODE} or later with npm: install them, or micromamba, with which set-up fetches them"
    );
    conda::fetch(conda::NODE)
}

pub(crate) fn ensure() -> anyhow::Result<()> {
    ensure_node()?;
    if process::find("npm").is_none() {
        let link = [conda::npm(), workspace::tool("npm")?];
        process::run(process::command("ln").arg("-sf").args(link))?;
    }
    let wanted = fs::read(directory().join(LOCK))?;
    let installed = directory().join("node_modules/.installed-lock");
    if fs::read(&installed).is_ok_and(|lock| lock == wanted) {
        return Ok(());
    }
    println!("fetching the web page's npm packages into swarm-ui/node_modules");
    let install = "ci --include=dev --ignore-scripts --no-audit --no-fund";
    process::output(&mut npm(install))?;
    Ok(fs::write(installed, wanted)?)
}
