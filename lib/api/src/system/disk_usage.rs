//! The disk space that images, containers and volumes use: the response to `/system/df`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use swarm_derive::docker;
use swarm_model::time::Timestamp;

use crate::{
    HttpError,
    build::cache::CacheRecord,
    container::{Container, view::ContainerSummary},
    image::{Image, ImageSummary},
    version::{ApiVersion, V1_52},
    volume::{self, NodeVolume, UsageData, Volume},
};

/// Sizes in bytes that were measured on the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskSizes {
    /// What each container has written, by its identifier.
    pub containers: BTreeMap<String, u64>,
    /// The content of each volume, by its name. Volumes on other file systems are missing.
    pub volumes: BTreeMap<String, u64>,
}

/// The response to `/system/df`.
#[docker]
pub struct DiskUsage {
    /// Bytes of all layers. Each layer counts once.
    pub layers_size: u64,
    /// Images.
    pub images: Vec<ImageSummary>,
    /// Containers with their sizes.
    pub containers: Vec<ContainerSummary>,
    /// Volumes with their sizes and users.
    pub volumes: Vec<Volume>,
    /// The records of the build cache.
    pub build_cache: Vec<CacheRecord>,
}

/// The response to `/containers/prune`.
#[docker]
pub struct ContainersPruned {
    /// Identifiers of the removed containers. `null` for none.
    pub containers_deleted: Option<Vec<String>>,
    /// Bytes that they had written.
    pub space_reclaimed: u64,
}

/// The response to `/networks/prune`.
#[docker]
pub struct NetworksPruned {
    /// Names of the removed networks. `null` for none.
    pub networks_deleted: Option<Vec<String>>,
}

fn bytes(size: Option<&u64>) -> i64 {
    size.map_or(0, |size| i64::try_from(*size).unwrap_or(0))
}

/// Counts objects, each given as whether it is in use and its size.
fn sums(objects: impl Iterator<Item = (bool, i64)>) -> Value {
    let (active, idle): (Vec<_>, Vec<_>) = objects.partition(|(in_use, _)| *in_use);
    let size = |some: &[(bool, i64)]| some.iter().map(|(_, size)| size).sum::<i64>();
    json!({
        "ActiveCount": active.len(),
        "TotalCount": active.len() + idle.len(),
        "Reclaimable": size(&idle),
        "TotalSize": size(&active) + size(&idle),
    })
}

impl ContainerSummary {
    /// Makes the list entry of a container with what it uses of the disk.
    pub fn with_sizes(
        container: &Container,
        images: &[Image],
        sizes: &DiskSizes,
        now: Timestamp,
    ) -> Self {
        let image = images.iter().find(|image| image.id == container.image_id);
        let written = bytes(sizes.containers.get(&container.id));
        Self {
            size_rw: written,
            size_root_fs: written + bytes(image.map(|image| &image.size)),
            ..Self::from_container(container, now)
        }
    }
}

impl DiskUsage {
    /// Makes the response, without the build cache.
    pub fn new(
        images: &[Image],
        containers: &[Container],
        volumes: &[NodeVolume],
        sizes: &DiskSizes,
        now: Timestamp,
    ) -> Self {
        let layers: BTreeSet<&(String, u64)> =
            images.iter().flat_map(|image| &image.layers).collect();
        // An image's size includes its manifest and configuration. Clients subtract it from the sum.
        let metadata = images.iter().map(|image| {
            let of_layers = image.layers.iter().map(|(_, size)| size).sum();
            image.size.saturating_sub(of_layers)
        });
        let container = |it: &Container| ContainerSummary::with_sizes(it, images, sizes, now);
        let volume = |volume: &NodeVolume| Volume {
            usage_data: Some(UsageData {
                ref_count: i64::try_from(volume::users(&volume.name, containers).count())
                    .unwrap_or(i64::MAX),
                size: match sizes.volumes.get(&volume.name) {
                    None => -1,
                    known => bytes(known),
                },
            }),
            ..Volume::from_volume(volume)
        };
        Self {
            layers_size: layers
                .into_iter()
                .map(|(_, size)| *size)
                .chain(metadata)
                .sum(),
            images: images
                .iter()
                .map(|image| ImageSummary::with_sizes(image, images, containers))
                .collect(),
            containers: containers.iter().map(container).collect(),
            volumes: volumes.iter().map(volume).collect(),
            build_cache: Vec::new(),
        }
    }

    /// The reply about some kinds of objects, or about all if none is named. From version 1.52 on
    /// it has sums, and with `verbose` the lists are inside them.
    pub fn reply(
        &self,
        kinds: &[&str],
        version: ApiVersion,
        verbose: bool,
    ) -> Result<Value, HttpError> {
        let image = |it: &ImageSummary| {
            let size = bytes(Some(&it.size));
            (it.containers > 0, size - it.shared_size.clamp(0, size))
        };
        let container = |it: &ContainerSummary| (it.state == "running", it.size_rw);
        let volume = |it: &Volume| {
            it.usage_data
                .map_or((false, 0), |data| (data.ref_count > 0, data.size.max(0)))
        };
        let cached = |it: &CacheRecord| (it.in_use, if it.shared { 0 } else { it.size });
        let mut images = sums(self.images.iter().map(image));
        images["TotalSize"] = json!(self.layers_size);
        let rows = [
            ("image", "Images", "ImageUsage", images),
            (
                "container",
                "Containers",
                "ContainerUsage",
                sums(self.containers.iter().map(container)),
            ),
            (
                "volume",
                "Volumes",
                "VolumeUsage",
                sums(self.volumes.iter().map(volume)),
            ),
            (
                "build-cache",
                "BuildCache",
                "BuildCacheUsage",
                sums(self.build_cache.iter().map(cached)),
            ),
        ];
        if let Some(kind) = kinds
            .iter()
            .find(|kind| rows.iter().all(|row| row.0 != **kind))
        {
            return Err(HttpError::invalid(format!("unknown object type: {kind}")));
        }
        let (mut legacy, mut reply) = (json!(self), json!({}));
        let is_nested = verbose && version >= V1_52;
        if !is_nested {
            reply["LayersSize"] = legacy["LayersSize"].take();
        }
        for (kind, list, usage, mut sums) in rows {
            if !kinds.is_empty() && !kinds.contains(&kind) {
                continue;
            }
            let place = if is_nested {
                &mut sums["Items"]
            } else {
                &mut reply[list]
            };
            *place = legacy[list].take();
            if version >= V1_52 {
                reply[usage] = sums;
            }
        }
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::ContainerMount;

    #[test]
    fn the_sum_of_the_images_includes_their_manifests() {
        let image = Image {
            size: 8,
            layers: vec![("x".to_owned(), 5)],
            ..Image::default()
        };
        let usage = DiskUsage::new(&[image], &[], &[], &DiskSizes::default(), Timestamp(1));
        assert_eq!(usage.layers_size, 8);
    }

    #[test]
    fn the_disk_usage_counts_layers_once_and_knows_users() {
        let image = |id: &str, layers: &[(&str, u64)]| Image {
            id: id.to_owned(),
            size: layers.iter().map(|(_, size)| size).sum(),
            layers: layers
                .iter()
                .map(|(digest, size)| ((*digest).to_owned(), *size))
                .collect(),
            ..Image::default()
        };
        let images = [image("a", &[("x", 5), ("y", 1)]), image("b", &[("x", 5)])];
        let containers = [Container {
            id: "c".to_owned(),
            image_id: "a".to_owned(),
            mounts: vec![ContainerMount {
                kind: "volume".to_owned(),
                name: "data".to_owned(),
                ..ContainerMount::default()
            }],
            ..Container::default()
        }];
        let volume = |name: &str| NodeVolume {
            name: name.to_owned(),
            ..NodeVolume::default()
        };
        let sizes = DiskSizes {
            containers: [("c".to_owned(), 3)].into(),
            volumes: [("data".to_owned(), 8)].into(),
        };
        let volumes = [volume("data"), volume("nfs")];
        let usage = DiskUsage::new(&images, &containers, &volumes, &sizes, Timestamp(1));
        assert_eq!(usage.layers_size, 6);
        assert_eq!(
            (usage.images[0].containers, usage.images[1].containers),
            (1, 0)
        );
        assert_eq!(
            (
                usage.containers[0].size_rw,
                usage.containers[0].size_root_fs
            ),
            (3, 9)
        );
        let data = |volume: &Volume| volume.usage_data.map(|data| (data.ref_count, data.size));
        assert_eq!(data(&usage.volumes[0]), Some((1, 8)));
        assert_eq!(data(&usage.volumes[1]), Some((0, -1)));

        let fields = |kinds: &[&str], version, verbose| {
            let reply = usage.reply(kinds, version, verbose).unwrap();
            let names = reply.as_object().unwrap().keys();
            names.cloned().collect::<Vec<_>>().join(" ")
        };
        let legacy = "LayersSize Images Containers Volumes BuildCache";
        assert_eq!(fields(&[], crate::version::DEFAULT, true), legacy);
        assert_eq!(
            fields(&["volume"], V1_52, false),
            "LayersSize Volumes VolumeUsage"
        );
        assert_eq!(fields(&["volume"], V1_52, true), "VolumeUsage");
        let sums = json!({"ActiveCount": 1, "TotalCount": 2, "Reclaimable": 0, "TotalSize": 8, "Items": usage.volumes});
        assert_eq!(usage.reply(&[], V1_52, true).unwrap()["VolumeUsage"], sums);
        usage.reply(&["other"], V1_52, true).unwrap_err();
    }
}
