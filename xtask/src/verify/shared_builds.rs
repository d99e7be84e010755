//! Whether a crate that is built alone uses the same builds of its dependencies as the whole
//! workspace does. `workspace-hack` sees to it by asking for features; a new dependency may need a
//! line there.

use std::collections::BTreeSet;

use crate::{crates, process};

/// Crates that ask for their own features: xtask is built before anything else, and the derive
/// macros for the compiler, which shares no build with the binaries.
const ALONE: [&str; 3] = ["xtask", "swarm-derive", "swarm-ebpf-macros"];

/// Prints every dependency that is built once more for a crate alone; whether there is none.
pub(crate) fn check() -> anyhow::Result<bool> {
    let whole = dependencies(&["--workspace"])?;
    let mut shared = true;
    for package in crates::all()? {
        if ALONE.contains(&package.name.as_str()) {
            continue;
        }
        let alone = dependencies(&["--package", &package.name])?;
        for dependency in alone.difference(&whole) {
            shared = false;
            let name = &package.name;
            println!(
                "{name} alone builds {dependency}: name its features in lib/workspace-hack/Cargo.toml"
            );
        }
    }
    Ok(shared)
}

/// Every dependency of a selection of crates, with its features.
fn dependencies(selection: &[&str]) -> anyhow::Result<BTreeSet<String>> {
    let mut tree = process::cargo();
    tree.args(["tree", "--edges", "normal,dev", "--prefix", "none"])
        .args(["--format", "{p} {f}"])
        .args(selection);
    let listed = process::output(&mut tree)?;
    // cargo marks a subtree that it has printed before.
    let lines = listed.lines().map(|line| line.trim_end_matches(" (*)"));
    Ok(lines.map(str::to_owned).collect())
}
