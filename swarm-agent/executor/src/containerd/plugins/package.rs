//! The files of one version of a plugin: what a registry has of it, and its unpacked root. They
//! are not in containerd, so nothing that lists or removes images finds them. Blocks.

use std::fs::{self, File, Permissions};
use std::io::{self, BufWriter};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use digest_io::IoWrapper;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use swarm_agent_images::image::{compose::PLUGIN_CONFIG, sha256_digest};
use swarm_executor_base::sys::dir_tree;

use crate::archive::tree;
use crate::{BlobInfo, Error};

const MANIFEST_TYPE: &str = "application/vnd.docker.distribution.manifest.v2+json";
const LAYER_TYPE: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";

pub(super) const CONFIG: &str = "config.json";
pub(super) const MANIFEST: &str = "manifest.json";
const ROOTFS: &str = "rootfs";

/// A configuration has some kilobytes.
const MAX_CONFIG_BYTES: u64 = 1 << 20;
const BUFFER_BYTES: usize = 64 << 10;

/// A directory with `manifest.json`, `config.json`, the layers and `rootfs`.
#[derive(Clone, Debug)]
pub struct PluginPackage {
    directory: PathBuf,
}

impl PluginPackage {
    pub const fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    pub fn rootfs(&self) -> PathBuf {
        self.directory.join(ROOTFS)
    }

    pub fn config(&self) -> Result<Vec<u8>, Error> {
        self.read(CONFIG)
    }

    /// Takes the root from the archive of `plugin create`, and returns the archive's `config.json`.
    pub fn unpack_context(&self, archive: &Path) -> Result<Vec<u8>, Error> {
        let invalid = |reason: &dyn std::fmt::Display| {
            Error::InvalidImage(format!("cannot create the plugin: {reason}"))
        };
        let context = self.directory.join("context");
        fs::create_dir(&context).map_err(Error::file("create", &context))?;
        tree::unpack_file(archive, &context).map_err(|error| invalid(&error))?;
        // Neither may be a link, which would lead to the host's files.
        let (config, rootfs) = (context.join(CONFIG), context.join(ROOTFS));
        let found = fs::symlink_metadata(&config);
        if !found.is_ok_and(|it| it.is_file() && it.len() <= MAX_CONFIG_BYTES) {
            return Err(invalid(&"it needs a file config.json of at most 1 MiB"));
        }
        if !fs::symlink_metadata(&rootfs).is_ok_and(|it| it.is_dir()) {
            return Err(invalid(&"it needs a directory rootfs"));
        }
        let bytes = fs::read(&config).map_err(Error::file("read", &config))?;
        fs::rename(&rootfs, self.rootfs()).map_err(Error::file("move", &rootfs))?;
        dir_tree::remove(&context).map_err(Error::file("remove", &context))?;
        Ok(bytes)
    }

    /// Makes a layer of the root. `config` gets its digest, and returns the configuration.
    pub fn pack(&self, config: impl FnOnce(&str) -> Vec<u8>) -> Result<(), Error> {
        let layer = self.pack_layer();
        let (digest, size) = layer.map_err(Error::file("pack", self.rootfs()))?;
        let config = config(&digest);
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST_TYPE,
            "config": {
                "mediaType": PLUGIN_CONFIG,
                "digest": sha256_digest(&config),
                "size": config.len(),
            },
            "layers": [{"mediaType": LAYER_TYPE, "digest": digest, "size": size}],
        });
        self.write(CONFIG, &config)?;
        self.write(MANIFEST, manifest.to_string().as_bytes())
    }

    fn pack_layer(&self) -> io::Result<(String, u64)> {
        let path = self.directory.join("layer");
        let gzip = GzEncoder::new(File::create(&path)?, Compression::fast());
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, gzip);
        tree::pack_directory(&self.rootfs(), &mut out)?;
        out.into_inner()?.finish()?;
        let (digest, size) = digest_of(&path)?;
        fs::rename(path, self.layer(&digest))?;
        Ok((digest, size))
    }

    /// Adds a layer to the root.
    pub(super) fn unpack(&self, layer: &BlobInfo) -> Result<(), Error> {
        let (file, root) = (self.layer(&layer.digest), self.rootfs());
        let unpack = || {
            if root.exists() {
                return tree::apply_layer(&file, &root);
            }
            fs::create_dir(&root)?;
            fs::set_permissions(&root, Permissions::from_mode(0o755))?;
            tree::unpack_file(&file, &root)
        };
        unpack().map_err(Error::file("unpack", &file))
    }

    /// The digests of a parsed manifest have only letters, digits and a colon.
    pub(super) fn layer(&self, digest: &str) -> PathBuf {
        self.directory.join(digest.replace(':', "-"))
    }

    pub(super) fn read(&self, name: &str) -> Result<Vec<u8>, Error> {
        let path = self.directory.join(name);
        fs::read(&path).map_err(Error::file("read", path))
    }

    pub(super) fn write(&self, name: &str, bytes: &[u8]) -> Result<(), Error> {
        let path = self.directory.join(name);
        fs::write(&path, bytes).map_err(Error::file("write", path))
    }
}

/// The digest and the size of a file.
pub(super) fn digest_of(path: &Path) -> io::Result<(String, u64)> {
    let mut hash = IoWrapper(Sha256::new());
    let size = io::copy(&mut File::open(path)?, &mut hash)?;
    Ok((format!("sha256:{}", hex::encode(hash.0.finalize())), size))
}
