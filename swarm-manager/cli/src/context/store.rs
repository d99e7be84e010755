//! The contexts in Docker's configuration directory: `contexts/meta/ID/meta.json` and
//! `contexts/tls/ID/ENDPOINT/FILE`, where ID is the SHA-256 of the name.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use swarm_disk::Survives;

use super::{Context, Files, META_FILE, check_name};
use crate::values::input::{self, MAX_TEXT};

/// Errors are texts that name the context or the file.
#[derive(Debug)]
pub(crate) struct Store(PathBuf);

impl Store {
    pub(super) fn of(configuration: &Path) -> Self {
        Self(configuration.join("contexts"))
    }

    /// The directories of a context's metadata and of its TLS files.
    pub(crate) fn directories(&self, name: &str) -> [PathBuf; 2] {
        let id = hex::encode(Sha256::digest(name));
        ["meta", "tls"].map(|kind| self.0.join(kind).join(&id))
    }

    pub(crate) fn has(&self, name: &str) -> Result<bool, String> {
        let [meta, _] = self.directories(name);
        meta.join(META_FILE).try_exists().map_err(at(&meta))
    }

    pub(super) fn get(&self, name: &str) -> Result<Context, String> {
        if !self.has(name)? {
            return Err(format!("context {name:?}: context not found"));
        }
        let [meta, tls] = self.directories(name);
        let mut files = Files::new();
        for (endpoint, directory) in children(&tls)? {
            for (name, path) in children(&directory)? {
                let of_endpoint = files.entry(endpoint.clone()).or_default();
                of_endpoint.insert(name, input::bytes(&path, MAX_TEXT)?);
            }
        }
        read(&meta.join(META_FILE), files)
    }

    /// All contexts, without their TLS files.
    pub(super) fn list(&self) -> Result<Vec<Context>, String> {
        let directories = children(&self.0.join("meta"))?.into_iter();
        let files = directories.map(|(_, directory)| directory.join(META_FILE));
        let files = files.filter(|path| path.is_file());
        files.map(|path| read(&path, Files::new())).collect()
    }

    /// The context exists once its `meta.json` does, so that is written last.
    pub(crate) fn create(&self, name: &str, mut context: Context) -> Result<(), String> {
        check_name(name)?;
        if self.has(name)? {
            return Err(format!("context {name:?} already exists"));
        }
        if context.files.values().any(BTreeMap::is_empty) {
            return Err("a context needs a TLS file to use TLS: name the CA".to_owned());
        }
        // An interrupted command may have left TLS files.
        self.remove(name)?;
        let [meta, tls] = self.directories(name);
        for (endpoint, files) in &context.files {
            for (name, content) in files {
                write(&tls.join(endpoint), name, content)?;
            }
        }
        context.meta["Name"] = name.into();
        write(&meta, META_FILE, context.meta.to_string().as_bytes())
    }

    /// Succeeds as well if there is none.
    pub(crate) fn remove(&self, name: &str) -> Result<(), String> {
        for directory in self.directories(name) {
            if let Err(error) = fs::remove_dir_all(&directory)
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(at(&directory)(error));
            }
        }
        Ok(())
    }
}

fn read(path: &Path, files: Files) -> Result<Context, String> {
    Context::parse(&input::bytes(path, MAX_TEXT)?, files).map_err(at(path))
}

/// Only the owner can read the file.
fn write(directory: &Path, name: &str, content: &[u8]) -> Result<(), String> {
    let mut builder = DirBuilder::new();
    let made = builder.recursive(true).mode(0o700).create(directory);
    made.map_err(at(directory))?;
    let path = directory.join(name);
    swarm_disk::replace(&path, content, 0o600, Survives::PowerCut).map_err(at(&path))
}

/// Names and paths. What is no directory has none.
fn children(directory: &Path) -> Result<Vec<(String, PathBuf)>, String> {
    use io::ErrorKind::{NotADirectory, NotFound};
    let child = |it: fs::DirEntry| (it.file_name().to_string_lossy().into_owned(), it.path());
    match fs::read_dir(directory) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(Vec::new()),
        listed => listed
            .and_then(|entries| entries.map(|entry| entry.map(child)).collect())
            .map_err(at(directory)),
    }
}

fn at<E: Display>(path: &Path) -> impl FnOnce(E) -> String {
    move |why| format!("{}: {why}", path.display())
}
