//! Packages whose installation would enable a service. They are unpacked below `target/tools`, with
//! links to their binaries on the search path. Only their libraries are installed.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use super::apt;
use crate::workspace;

/// Unpacks a package. `marker` is linked last, so an interrupted run is repeated by the next one.
pub(super) fn keep(package: &str, marker: &str) -> anyhow::Result<()> {
    println!("fetching {package} into target/tools");
    let tree = workspace::tools().join(package);
    let mut libraries = Vec::new();
    for part in parts(package)? {
        apt::unpack(&part, &tree)?;
        let all = apt::dependencies(&part)?.into_iter();
        libraries.extend(all.filter(|name| name.starts_with("lib")));
    }
    apt::install(&libraries.iter().map(String::as_str).collect::<Vec<_>>())?;
    Ok(link(&tree, &workspace::tool("")?, marker)?)
}

/// The packages with the files. PostgreSQL's have the major version in their names.
fn parts(package: &str) -> anyhow::Result<Vec<String>> {
    if package != "postgresql" {
        return Ok(vec![package.to_owned()]);
    }
    let all = apt::dependencies(package)?;
    let versions = all.iter().filter_map(|it| it.strip_prefix("postgresql-"));
    let versions = versions.filter(|it| it.parse::<u32>().is_ok());
    let pair = |it| ["postgresql", "postgresql-client"].map(|name| format!("{name}-{it}"));
    Ok(versions.flat_map(pair).collect())
}

fn link(tree: &Path, directory: &Path, marker: &str) -> io::Result<()> {
    let usual = ["bin", "sbin", "usr/bin", "usr/sbin"].map(|it| tree.join(it));
    let versioned = entries(&tree.join("usr/lib/postgresql")).map(|it| it.join("bin"));
    let places = usual.into_iter().chain(versioned);
    let mut binaries: Vec<_> = places.flat_map(|place| entries(&place)).collect();
    binaries.sort_by_key(|binary| binary.ends_with(marker));
    for binary in binaries {
        let link = directory.join(binary.file_name().unwrap_or_default());
        if link.symlink_metadata().is_ok() {
            fs::remove_file(&link)?;
        }
        symlink(&binary, link)?;
    }
    Ok(())
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let found = fs::read_dir(directory).into_iter().flatten().flatten();
    found.map(|entry| entry.path())
}
