//! The names of a task's anonymous volumes. They follow from the container's ID, so that a repeated
//! creation finds them again, and so that they can be told from volumes that the task inherits.

use sha2::{Digest as _, Sha256};
use swarm_model::types::{ContainerSpec, MountKind};
use swarm_model::volumes::{anonymous_mount, is_anonymous, put_mount};

use crate::oci::mounts::normalise;
use crate::spec::ContainerId;

/// The party that has asked for an anonymous volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A mount without a source.
    Service,
    /// The image's `VOLUME`.
    Image,
}

/// A name of 64 hex digits, as Docker's anonymous volumes have.
pub(crate) fn name(id: &ContainerId, target: &str, origin: Origin) -> String {
    let party = match origin {
        Origin::Service => "service",
        Origin::Image => "image",
    };
    let digest = Sha256::digest(format!("{id}\n{party}\n{}", normalise(target)));
    hex::encode(digest)
}

/// The targets of a task's unnamed volumes, each with the number of its mount.
pub(crate) fn unnamed(spec: &ContainerSpec, declared: &[String]) -> Vec<(usize, String, Origin)> {
    let mut targets: Vec<String> = Vec::new();
    let mut found = Vec::new();
    for mount in &spec.mounts {
        if is_anonymous(mount) {
            found.push((targets.len(), mount.target.clone(), Origin::Service));
        }
        targets.push(normalise(&mount.target));
    }
    for target in declared.iter().map(|path| normalise(path)) {
        if !targets.contains(&target) {
            found.push((targets.len(), target.clone(), Origin::Image));
            targets.push(target);
        }
    }
    found
}

/// Names the anonymous volumes of a new task, and adds those that its image declares. Returns the names.
pub(crate) fn complete(
    id: &ContainerId,
    spec: &mut ContainerSpec,
    declared: &[String],
) -> Vec<String> {
    let mut names = Vec::new();
    for (_, target, origin) in unnamed(spec, declared) {
        let name = name(id, &target, origin);
        if let Some(mount) = anonymous_mount(spec, &target, &name) {
            put_mount(spec, mount);
            names.push(name);
        }
    }
    names
}

/// The volumes that [`complete`] has named, each with its target.
pub(crate) fn named<'s>(
    id: &'s ContainerId,
    spec: &'s ContainerSpec,
) -> impl Iterator<Item = (&'s String, &'s String, Origin)> {
    spec.mounts.iter().filter_map(move |mount| {
        let MountKind::Volume(volume) = &mount.kind else {
            return None;
        };
        let mut origins = [Origin::Service, Origin::Image].into_iter();
        let origin = origins.find(|origin| volume.source == name(id, &mount.target, *origin))?;
        Some((&mount.target, &volume.source, origin))
    })
}
