//! Mounts inside a container.

use std::collections::BTreeMap;

use swarm_derive::docker;
use swarm_model::types::{
    self, BindMount, Labels, MountKind, ReadOnlyBelow, TmpfsMount, VolumeMount,
};

use crate::{
    HttpError,
    json::convert::{FromJson, Struct, ToJson},
};

/// A mount.
#[docker(omitempty)]
#[derive(Eq)]
pub struct Mount {
    /// `bind`, `volume` or `tmpfs`. For a service, `bind` is the default.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Path on the host, or name of the volume.
    pub source: String,
    /// Path in the container.
    pub target: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// Only has a meaning in Docker on macOS.
    pub consistency: String,
    /// Options of a bind mount.
    pub bind_options: Option<BindOptions>,
    /// Options of a volume.
    pub volume_options: Option<VolumeOptions>,
    /// Options of an image mount.
    #[unsupported]
    pub image_options: Option<ImageOptions>,
    /// Options of a memory mount.
    pub tmpfs_options: Option<TmpfsOptions>,
}

/// Options of a bind mount.
#[docker(omitempty)]
#[derive(Eq)]
pub struct BindOptions {
    /// Propagation: `rprivate`, `rshared`, ...
    pub propagation: String,
    /// Leave out filesystems that are mounted below the source.
    pub non_recursive: bool,
    /// Create the source if it does not exist.
    pub create_mountpoint: bool,
    /// Make only the top filesystem read-only, and not those mounted below it.
    pub read_only_non_recursive: bool,
    /// Fail if the filesystems mounted below the source cannot be made read-only.
    pub read_only_force_recursive: bool,
}

/// Options of an image mount.
#[docker(omitempty)]
#[derive(Eq)]
pub struct ImageOptions {
    /// Directory of the image to mount.
    pub subpath: String,
}

/// Options of a volume mount.
#[docker(omitempty)]
#[derive(Eq)]
pub struct VolumeOptions {
    /// Do not copy the image's files into a new volume.
    pub no_copy: bool,
    /// Labels that a new volume gets.
    pub labels: Labels,
    /// Directory of the volume to mount.
    pub subpath: String,
    /// Driver of a new volume.
    pub driver_config: Option<VolumeDriver>,
}

/// The driver of a new volume.
#[docker(omitempty)]
#[derive(Eq)]
pub struct VolumeDriver {
    /// Name.
    pub name: String,
    /// Options. Those of `local` say what is mounted as the volume: `type`, `o` and `device`.
    pub options: BTreeMap<String, String>,
}

/// Options of a memory mount.
#[docker(omitempty)]
#[derive(Eq)]
pub struct TmpfsOptions {
    /// Size limit in bytes.
    pub size_bytes: i64,
    /// Permission bits.
    pub mode: u32,
    /// Options of mount(8), each with its value if it has one: `[["exec"]]` or `[["noexec"]]`.
    pub options: Vec<Vec<String>>,
}

impl Mount {
    pub(super) fn into_core(self) -> Result<types::Mount, HttpError> {
        let source = self.source;
        let kind = match self.kind.to_ascii_lowercase().as_str() {
            "" | "bind" => {
                MountKind::Bind(self.bind_options.unwrap_or_default().into_core(source)?)
            }
            "volume" => {
                let options = self.volume_options.unwrap_or_default();
                let driver = options.driver_config.unwrap_or_default();
                MountKind::Volume(VolumeMount {
                    source,
                    no_copy: options.no_copy,
                    labels: options.labels,
                    options: driver.options,
                    subpath: options.subpath,
                    driver: driver.name.into(),
                })
            }
            "tmpfs" => MountKind::Tmpfs(self.tmpfs_options.unwrap_or_default().into_core()?),
            "npipe" | "cluster" | "image" => {
                let field = format!("ContainerSpec.Mounts.Type \"{}\"", self.kind);
                return Err(HttpError::unsupported(field));
            }
            _ => return Err(HttpError::unknown_variant("MountType", &self.kind)),
        };
        Ok(types::Mount {
            target: self.target,
            read_only: self.read_only,
            kind,
        })
    }
}

impl BindOptions {
    fn into_core(self, source: String) -> Result<BindMount, HttpError> {
        let read_only_below = match (self.read_only_non_recursive, self.read_only_force_recursive) {
            (false, false) => ReadOnlyBelow::IfPossible,
            (true, false) => ReadOnlyBelow::Never,
            (false, true) => ReadOnlyBelow::Always,
            (true, true) => {
                let text = "mount options conflict: ReadOnlyNonRecursive && ReadOnlyForceRecursive";
                return Err(HttpError::invalid_argument(text));
            }
        };
        Ok(BindMount {
            source,
            propagation: known_propagation(self.propagation)?,
            non_recursive: self.non_recursive,
            create_source: self.create_mountpoint,
            read_only_below,
        })
    }
}

impl TmpfsOptions {
    fn into_core(self) -> Result<TmpfsMount, HttpError> {
        let size_bytes = u64::try_from(self.size_bytes).map_err(|_| {
            HttpError::invalid_argument(format!("invalid tmpfs size {}", self.size_bytes))
        })?;
        let mut exec = false;
        for option in &self.options {
            exec = match option.join("=").as_str() {
                "exec" => true,
                "noexec" => false,
                other => {
                    let text =
                        format!("invalid tmpfs option {other:?}: exec or noexec is expected");
                    return Err(HttpError::invalid_argument(text));
                }
            };
        }
        Ok(TmpfsMount {
            size_bytes,
            mode: self.mode,
            exec,
        })
    }
}

fn known_propagation(value: String) -> Result<String, HttpError> {
    let known = [
        "", "private", "rprivate", "shared", "rshared", "slave", "rslave",
    ];
    if known.contains(&value.as_str()) {
        Ok(value)
    } else {
        Err(HttpError::unknown_variant("MountPropagation", &value))
    }
}

impl FromJson<Vec<Mount>, Struct> for Vec<types::Mount> {
    fn set_from_json(&mut self, json: Vec<Mount>) -> Result<(), HttpError> {
        *self = json
            .into_iter()
            .map(Mount::into_core)
            .collect::<Result<_, _>>()?;
        Ok(())
    }
}

impl ToJson<Mount, Struct> for types::Mount {
    fn to_json(&self) -> Mount {
        let mut mount = Mount {
            target: self.target.clone(),
            read_only: self.read_only,
            ..Mount::default()
        };
        let kind = match self.kind.clone() {
            MountKind::Bind(bind) => {
                mount.source = bind.source;
                mount.bind_options = options(BindOptions {
                    propagation: bind.propagation,
                    non_recursive: bind.non_recursive,
                    create_mountpoint: bind.create_source,
                    read_only_non_recursive: bind.read_only_below == ReadOnlyBelow::Never,
                    read_only_force_recursive: bind.read_only_below == ReadOnlyBelow::Always,
                });
                "bind"
            }
            MountKind::Volume(volume) => {
                mount.source = volume.source;
                mount.volume_options = options(VolumeOptions {
                    no_copy: volume.no_copy,
                    labels: volume.labels,
                    subpath: volume.subpath,
                    driver_config: options(VolumeDriver {
                        name: volume.driver.into(),
                        options: volume.options,
                    }),
                });
                "volume"
            }
            MountKind::Tmpfs(tmpfs) => {
                let exec = tmpfs.exec.then(|| vec![String::from("exec")]);
                mount.tmpfs_options = options(TmpfsOptions {
                    size_bytes: i64::try_from(tmpfs.size_bytes).unwrap_or(i64::MAX),
                    mode: tmpfs.mode,
                    options: exec.into_iter().collect(),
                });
                "tmpfs"
            }
        };
        mount.kind = String::from(kind);
        mount
    }
}

/// Omits options that have only default values.
fn options<T: Default + PartialEq>(options: T) -> Option<T> {
    Some(options).filter(|options| *options != T::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages are those of Docker 28.5.
    #[test]
    fn unknown_mount_types_and_propagations_are_refused() {
        let bind = |kind: &str, propagation: &str| Mount {
            kind: kind.to_owned(),
            source: String::from("/a"),
            target: String::from("/b"),
            bind_options: Some(BindOptions {
                propagation: propagation.to_owned(),
                ..BindOptions::default()
            }),
            ..Mount::default()
        };
        let refusal = |mount: Mount| mount.into_core().map_err(|refusal| refusal.to_string());
        assert_eq!(
            refusal(bind("bind", "foo")).unwrap_err(),
            "invalid MountPropagation: \"foo\""
        );
        assert_eq!(
            refusal(bind("foo", "")).unwrap_err(),
            "invalid MountType: \"foo\""
        );
        for known in ["", "rprivate", "shared", "rslave"] {
            assert!(refusal(bind("bind", known)).is_ok(), "{known}");
        }
    }
}
