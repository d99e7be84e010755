//! The directories of a snapshot that is an overlay file system.

use std::path::PathBuf;

use containerd_client::types::Mount;

#[derive(Debug)]
pub(crate) struct Overlay {
    pub(crate) upper: PathBuf,
    /// The image's layers, the highest first.
    pub(crate) lower: Vec<PathBuf>,
}

impl Overlay {
    /// `None` for another snapshotter, and for an image without layers.
    pub(crate) fn of(snapshot: &[Mount]) -> Option<Self> {
        let option = |name: &str| {
            let mut options = snapshot.iter().flat_map(|mount| &mount.options);
            options.find_map(|option| option.strip_prefix(name))
        };
        Some(Self {
            upper: option("upperdir=")?.into(),
            lower: option("lowerdir=")?.split(':').map(PathBuf::from).collect(),
        })
    }
}
