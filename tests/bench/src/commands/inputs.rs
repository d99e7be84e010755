//! Files and images. Their content is seeded, and gzip shrinks it as much as a usual image.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::Result;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use swarm_testkit::lab;

use super::samples::Size;

/// The length of the large file.
pub(super) const BYTES: usize = 200_000_000;
/// The number of small files, which have 4 kB on average.
pub(super) const FILES: usize = 10_000;

struct Content {
    rng: fastrand::Rng,
    words: Vec<Vec<u8>>,
}

impl Content {
    fn new(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut word = |_| (0..rng.usize(3..=12)).map(|_| rng.u8(..)).collect();
        let words = (0..1500).map(&mut word).collect();
        Self { rng, words }
    }

    fn write(&mut self, path: &Path, length: usize) -> Result<()> {
        let mut bytes = Vec::with_capacity(length + 12);
        while bytes.len() < length {
            bytes.extend_from_slice(&self.words[self.rng.usize(..self.words.len())]);
        }
        fs::create_dir_all(path.parent().unwrap_or(path))?;
        Ok(fs::write(path, &bytes[..length])?)
    }
}

/// Makes a directory that has `file`.
pub(super) fn one_file(directory: &Path, bytes: usize, seed: u64) -> Result<()> {
    Content::new(seed).write(&directory.join("file"), bytes)
}

pub(super) fn small_files(directory: &Path, count: usize, seed: u64) -> Result<()> {
    let mut content = Content::new(seed);
    (0..count).try_for_each(|number| {
        let length = content.rng.usize(100..7900);
        content.write(
            &directory.join(format!("d{}/f{number}", number / 100)),
            length,
        )
    })
}

/// Writes an archive for `docker load`: busybox, three layers of one file each, and one of small files.
/// Images of different seeds share no layer.
pub(super) fn image(directory: &Path, name: &str, size: Size, seed: u64) -> Result<PathBuf> {
    let (root, path) = (directory.join("layer"), directory.join("image.tar"));
    let mut archive = tar::Builder::new(File::create(&path)?);
    let mut add = |name: &str, bytes: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, name, bytes)
    };

    let (mut diff_ids, mut layers) = (Vec::new(), Vec::new());
    for number in 0..5 {
        let (own, seed) = (root.join(format!("opt/{number}")), 5 * seed + number);
        match number {
            0 => lab::busybox(&root).and_then(|()| one_file(&own, 100, seed))?,
            4 => small_files(&own, size.of(FILES), seed)?,
            _ => one_file(&own, size.of(BYTES) * 4 / 15, seed)?,
        }
        let mut layer = tar::Builder::new(Vec::new());
        layer.follow_symlinks(false);
        layer.append_dir_all(".", &root)?;
        let (layer, name) = (layer.into_inner()?, format!("{number}.tar"));
        fs::remove_dir_all(&root)?;
        add(&name, &layer)?;
        diff_ids.push(format!("sha256:{}", hex::encode(Sha256::digest(&layer))));
        layers.push(name);
    }

    let config = json!({
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "os": "linux",
        "config": {"Env": ["PATH=/bin"], "Cmd": ["sleep", "9999"], "StopSignal": "SIGKILL"},
        "rootfs": {"type": "layers", "diff_ids": diff_ids},
    });
    add("config.json", config.to_string().as_bytes())?;
    let manifest = json!([{"Config": "config.json", "RepoTags": [name], "Layers": layers}]);
    add("manifest.json", manifest.to_string().as_bytes())?;
    archive.finish()?;
    Ok(path)
}

/// Writes out what a preparation has left in the page cache, so that no timed command does.
pub(super) fn flush(directory: &Path) -> Result<()> {
    Ok(nix::unistd::syncfs(File::open(directory)?)?)
}
