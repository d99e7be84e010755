//! What is mounted inside a container.

use alloc::{collections::BTreeMap, string::String};

use serde::{Deserialize, Serialize};

use super::ContainerSpec;
use crate::types::Labels;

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
    /// Options that a new volume gets. Those of the local driver are `type`, `device` and `o` of
    /// the file system that is mounted as the volume; without any it makes a directory.
    pub options: BTreeMap<String, String>,
    /// The directory of the volume that is mounted. Empty means the whole volume.
    pub subpath: String,
    /// Who provides the volume. With the local driver, a plugin's volume of this name is taken too.
    pub driver: VolumeDriver,
}

/// Who provides a volume. It is stored as its name, which is empty for the local driver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum VolumeDriver {
    /// The agent itself: a directory, or a file system that the options name.
    #[default]
    Local,
    /// The volume plugin of this name.
    Plugin(String),
}

impl VolumeDriver {
    /// Docker's name of [`Self::Local`].
    pub const LOCAL: &str = "local";

    /// The driver that a user names.
    pub fn named(name: &str) -> Self {
        match name {
            "" | Self::LOCAL => Self::Local,
            plugin => Self::Plugin(plugin.into()),
        }
    }

    /// The name that users see.
    pub fn name(&self) -> &str {
        self.plugin().unwrap_or(Self::LOCAL)
    }

    /// The plugin that a node needs for it.
    pub fn plugin(&self) -> Option<&str> {
        match self {
            Self::Local => None,
            Self::Plugin(name) => Some(name),
        }
    }

    /// Whether it needs no plugin.
    pub fn is_local(&self) -> bool {
        self.plugin().is_none()
    }

    /// Whether a volume with these options is a directory of the agent. Only such a volume has a
    /// home and a size, and is moved, copied or pruned.
    pub fn makes_directory(&self, options: &BTreeMap<String, String>) -> bool {
        match self {
            Self::Local => options.is_empty(),
            Self::Plugin(_) => false,
        }
    }
}

impl From<String> for VolumeDriver {
    fn from(name: String) -> Self {
        Self::named(&name)
    }
}

impl From<VolumeDriver> for String {
    fn from(driver: VolumeDriver) -> Self {
        driver.plugin().unwrap_or_default().into()
    }
}

impl VolumeMount {
    /// See [`VolumeDriver::makes_directory`].
    pub fn is_directory(&self) -> bool {
        self.driver.makes_directory(&self.options)
    }
}

impl ContainerSpec {
    /// Sorts the lists whose order means nothing. Docker's client sorts them in every update.
    pub fn sort_lists(&mut self) {
        self.mounts.sort_by(|a, b| a.target.cmp(&b.target));
        self.ulimits.sort_by(|a, b| a.name.cmp(&b.name));
    }

    /// The mounts that name a volume plugin, each with that name.
    pub fn plugin_mounts(&self) -> impl Iterator<Item = (&str, &VolumeMount)> {
        self.mounts.iter().filter_map(|mount| match &mount.kind {
            MountKind::Volume(volume) => Some((volume.driver.plugin()?, volume)),
            MountKind::Bind(_) | MountKind::Tmpfs(_) => None,
        })
    }

    /// The volume plugins that a node needs for the container.
    pub fn volume_plugins(&self) -> impl Iterator<Item = &str> {
        self.plugin_mounts().map(|(plugin, _)| plugin)
    }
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
