//! What is mounted inside a container.

use alloc::{collections::BTreeMap, string::String};

use serde::{Deserialize, Serialize};

use super::Labels;

/// A mount inside the container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mount {
    /// Path inside the container.
    pub target: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// What is mounted there.
    pub kind: MountKind,
}

/// What is mounted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountKind {
    /// A file or directory of the host.
    Bind(BindMount),
    /// A named or anonymous volume of the node.
    Volume(VolumeMount),
    /// A filesystem in memory.
    Tmpfs(TmpfsMount),
}

impl Default for MountKind {
    /// An anonymous volume, which is also what Docker makes of a mount without a type.
    fn default() -> Self {
        Self::Volume(VolumeMount::default())
    }
}

/// A file or directory of the host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BindMount {
    /// Path on the host.
    pub source: String,
    /// Mount propagation (`rprivate`, `rshared`, ...). Empty means `rprivate`.
    pub propagation: String,
    /// Whether file systems that are mounted below the source are left out.
    pub non_recursive: bool,
    /// Whether a missing source is created as a directory.
    pub create_source: bool,
    /// How far the mount is read-only, if it is.
    pub read_only_below: ReadOnlyBelow,
}

/// Whether file systems that are mounted below the source of a read-only mount are read-only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadOnlyBelow {
    /// They are, unless the mount is not recursive or shares what is mounted with the host.
    #[default]
    IfPossible,
    /// They stay as they are.
    Never,
    /// They are, in any case.
    Always,
}

/// A named or anonymous volume of the node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeMount {
    /// Name of the volume. Empty makes an anonymous volume.
    pub source: String,
    /// Whether a new volume stays empty instead of getting the image's files.
    pub no_copy: bool,
    /// Labels that a new volume gets.
    pub labels: Labels,
    /// Options that a new volume gets: `type`, `device` and `o` of the file system that is mounted
    /// as the volume. Empty makes a directory.
    pub options: BTreeMap<String, String>,
    /// The directory of the volume that is mounted. Empty means the whole volume.
    pub subpath: String,
}

/// A filesystem in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TmpfsMount {
    /// Size limit in bytes. 0 means none.
    pub size_bytes: u64,
    /// Permission bits. 0 means 1777.
    pub mode: u32,
    /// Whether binaries in it can be executed.
    pub exec: bool,
}
