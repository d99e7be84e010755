//! The files in `tests/releases` that take whole hosts to write and to read.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};

/// The variable with the version that the binaries under test are recorded as.
const RECORD: &str = "SWARM_TEST_RECORD";
/// The oldest release whose programs must keep working, and the first one with off-site backups.
const FIRST: [u32; 3] = [0, 6, 0];

/// Returns `tests/releases/VERSION/PART` of each release from 0.6.0 on, the oldest first. If a
/// release is being recorded, `record` first writes its part, which must not exist yet.
pub fn recorded(
    part: &str,
    record: impl FnOnce(&Path) -> anyhow::Result<()>,
) -> anyhow::Result<Vec<PathBuf>> {
    let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("../releases");
    if let Some(version) = env::var_os(RECORD) {
        let path = all.join(version).join(part);
        ensure!(!path.exists(), "{} is recorded already", path.display());
        record(&path)?;
    }

    let mut found = Vec::new();
    for entry in fs::read_dir(&all)? {
        let entry = entry?;
        let version = parse_version(&entry.file_name().to_string_lossy())?;
        if version[..] >= FIRST[..] {
            found.push((version, entry.path().join(part)));
        }
    }
    ensure!(!found.is_empty(), "no release is recorded");

    found.sort();
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

fn parse_version(name: &str) -> anyhow::Result<Vec<u32>> {
    let numbers: Result<_, _> = name.split('.').map(str::parse).collect();
    numbers.with_context(|| format!("tests/releases/{name} is not named after a version"))
}
