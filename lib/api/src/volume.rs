//! Volumes of a node: the request to make one, and the entries of `/volumes`.

use std::collections::BTreeMap;

use swarm_derive::docker;
use swarm_model::{
    time::Timestamp,
    types::{Labels, VolumeDriver},
};

use crate::{
    HttpError,
    container::Container,
    json::{self, rfc3339},
};

/// Label of volumes that were made without a name.
pub const ANONYMOUS: &str = "com.docker.volume.anonymous";

/// A volume of the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeVolume {
    /// Name.
    pub name: String,
    /// Where its data is on the host.
    pub mountpoint: String,
    /// Labels.
    pub labels: Labels,
    /// Who provides it.
    pub driver: VolumeDriver,
    /// Whether its plugin has the scope `global`.
    pub is_global: bool,
    /// What its plugin reports about it.
    pub status: Option<serde_json::Value>,
    /// Options of the driver.
    pub options: BTreeMap<String, String>,
    /// When it was made.
    pub created_at: Timestamp,
}

/// Request to make a volume.
#[docker]
pub struct VolumeCreate {
    /// Name. Empty lets the engine choose one.
    pub name: String,
    /// `local` or a plugin. Empty takes an existing volume of any driver, or else `local`.
    pub driver: String,
    /// Options of the driver.
    pub driver_opts: BTreeMap<String, String>,
    /// Labels.
    pub labels: Labels,
    /// Specification of a volume that plugins provide to the whole cluster.
    #[unsupported]
    pub cluster_volume_spec: Option<serde_json::Value>,
}

/// An entry of `/volumes`.
#[docker]
pub struct Volume {
    /// When it was made.
    #[omitempty]
    pub created_at: String,
    /// `local` or a plugin.
    pub driver: String,
    /// Labels. `null` if there are none.
    pub labels: Option<Labels>,
    /// Where its data is on the host.
    pub mountpoint: String,
    /// Name.
    pub name: String,
    /// Options of the driver. `null` if there are none.
    pub options: Option<BTreeMap<String, String>>,
    /// `global` if its plugin says that every node reaches it, and otherwise `local`.
    pub scope: String,
    /// What its plugin reports about it. Only from an inspection.
    #[omitempty]
    pub status: Option<serde_json::Value>,
    /// Its size and users. Only in `/system/df`.
    #[omitempty]
    pub usage_data: Option<UsageData>,
}

/// Size and users of a volume.
#[docker]
#[derive(Copy)]
pub struct UsageData {
    /// Number of containers that have it.
    pub ref_count: i64,
    /// Size in bytes. -1 if the volume is on another file system, which is not measured.
    pub size: i64,
}

/// The response to `/volumes`.
#[docker]
pub struct VolumeList {
    /// The volumes.
    pub volumes: Vec<Volume>,
    /// The errors of plugins that could not list their volumes. `null` for none.
    pub warnings: Option<Vec<String>>,
}

/// The response to `/volumes/prune`.
#[docker]
pub struct VolumesPruned {
    /// Names of the removed volumes. `null` for none.
    pub volumes_deleted: Option<Vec<String>>,
    /// Bytes that they occupied.
    pub space_reclaimed: u64,
}

impl VolumeCreate {
    /// Parses a request. A request without a body asks for a volume with a name that the engine
    /// chooses.
    pub fn from_json(body: &[u8]) -> Result<Self, HttpError> {
        if body.is_empty() {
            return Ok(Self::default());
        }
        json::parse(body)
    }
}

impl Volume {
    /// Makes the entry of a volume.
    pub fn from_volume(volume: &NodeVolume) -> Self {
        Self {
            created_at: rfc3339(volume.created_at),
            driver: volume.driver.name().to_owned(),
            labels: Some(volume.labels.clone()).filter(|labels| !labels.is_empty()),
            mountpoint: volume.mountpoint.clone(),
            name: volume.name.clone(),
            options: Some(volume.options.clone()).filter(|options| !options.is_empty()),
            scope: String::from(if volume.is_global { "global" } else { "local" }),
            status: volume.status.clone(),
            usage_data: None,
        }
    }
}

/// The containers that have a volume.
pub fn users<'a>(volume: &str, containers: &'a [Container]) -> impl Iterator<Item = &'a Container> {
    containers.iter().filter(move |container| {
        let mut mounts = container.mounts.iter();
        mounts.any(|mount| mount.kind == "volume" && mount.name == volume)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::ContainerMount;

    #[test]
    fn a_request_needs_no_body() {
        assert_eq!(VolumeCreate::from_json(b""), Ok(VolumeCreate::default()));
    }

    #[test]
    fn users_of_a_volume_mount_it_by_its_name() {
        let with = |kind: &str, name: &str| Container {
            mounts: vec![ContainerMount {
                kind: kind.to_owned(),
                name: name.to_owned(),
                ..ContainerMount::default()
            }],
            ..Container::default()
        };
        let containers = [
            with("volume", "data"),
            with("volume", "x"),
            with("bind", ""),
        ];
        assert_eq!(users("data", &containers).count(), 1);
        assert_eq!(users("", &containers).count(), 0);
    }
}
