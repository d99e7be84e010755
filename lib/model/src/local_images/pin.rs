//! Keeps [`TaskSpec::local_image`] right when a service is created or updated. Clients neither see
//! nor send that field. Most of them ask for the digest first and add it to the image's name.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

use super::claims::{RegistryReply, beats_registry, rank};
use crate::{
    assignments::{Assignment, Assignments},
    image_reference::ImageReference,
    rollout::comparable,
    types::{LocalImage, Service, TaskSpec},
};

/// What is left to find out about the image of a specification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    Nothing,
    /// Whether the client has the digest in this reference from a node instead of a registry.
    Origin(ImageReference),
    /// What this name means now. The result goes to [`settle`].
    Name(ImageReference),
}

/// Carries the pin of a service over to its next specification. An update that would not replace
/// the tasks keeps the image, and so does any update of a reference with a digest but `--force`.
pub fn prepare(spec: &mut TaskSpec, service: Option<&Service>) -> Lookup {
    let Ok(reference) = ImageReference::parse(&spec.container.image) else {
        return Lookup::Nothing;
    };
    let has_same_image = |other: &&TaskSpec| other.container.image == spec.container.image;
    let current = service.map(|it| &it.spec.task).filter(has_same_image);
    let previous = service.and_then(|it| Some(&it.previous_spec.as_ref()?.task));
    let previous = previous.filter(has_same_image);
    let has_digest = reference.digest().is_some();
    let Some(current) = current else {
        if !has_digest {
            return Lookup::Name(reference);
        }
        spec.local_image = previous.and_then(|it| it.local_image.clone());
        return match spec.local_image {
            Some(_) => Lookup::Nothing,
            None => Lookup::Origin(reference),
        };
    };
    spec.local_image.clone_from(&current.local_image);
    let follows_name = if has_digest {
        let is_forced = spec.force_update != current.force_update;
        is_forced && spec.local_image.is_some() && reference.tag().is_some()
    } else {
        replaces_tasks(spec, current)
    };
    if follows_name {
        Lookup::Name(reference.with_digest(None))
    } else {
        Lookup::Nothing
    }
}

fn replaces_tasks(spec: &TaskSpec, current: &TaskSpec) -> bool {
    let mut spec = comparable(spec);
    spec.placement.clone_from(&current.placement);
    spec != comparable(current)
}

/// Pins a specification to what [`Lookup::Name`] has found. A pin only moves on to a later image,
/// and never from a manager's to a worker's.
pub fn settle(
    spec: &mut TaskSpec,
    name: &ImageReference,
    found: Option<LocalImage>,
    registry: RegistryReply,
) {
    let written = spec.container.image.split_once('@');
    if registry == RegistryReply::Found && written.is_none() {
        spec.local_image = None;
    }
    let current = spec.local_image.as_ref();
    let is_later = |image: &LocalImage| {
        current.is_none_or(|it| it.node == image.node || rank(it) < rank(image))
    };
    let Some(image) = found.filter(|it| beats_registry(it, name, registry) && is_later(it)) else {
        return;
    };
    if let Some((tagged, _)) = written {
        spec.container.image = format!("{tagged}@{}", image.digest);
    }
    // The client has copied the platform with the digest.
    if let ([platform], Some(current)) = (spec.placement.platforms.as_mut_slice(), current)
        && *platform == current.platform
    {
        platform.clone_from(&image.platform);
    }
    spec.local_image = Some(image);
}

/// The local images that services have under a name.
pub fn pinned_by(services: &[Service], name: &ImageReference) -> Vec<LocalImage> {
    let pinned = services.iter().filter_map(|service| {
        let task = &service.spec.task;
        let image = task.local_image.as_ref()?;
        let reference = ImageReference::parse(&task.container.image).ok()?;
        (reference.with_digest(None) == *name).then(|| image.clone())
    });
    pinned.collect()
}

/// The digests of the local images that a service needs now, after its rollout or for a rollback.
pub fn needed_by(service: &Service) -> impl Iterator<Item = &String> {
    let specs = [&service.spec].into_iter().chain(&service.previous_spec);
    let specs = specs.chain(&service.waiting_specs);
    let digests = specs.filter_map(|spec| Some(&spec.task.local_image.as_ref()?.digest));
    digests.chain(Some(&service.rollback_image).filter(|digest| !digest.is_empty()))
}

/// The digests that any service needs, as a node's assignments have them.
pub fn needed_in(assignments: &Assignments) -> BTreeSet<String> {
    let services = assignments.values().filter_map(Assignment::service);
    services.flat_map(|it| &it.local_images).cloned().collect()
}

/// Whether a prune spares an image with these manifests. If it is unknown what the services need,
/// it spares all that no registry is known to have.
pub fn is_spared(needed: Option<&BTreeSet<String>>, manifests: &[String], is_pulled: bool) -> bool {
    needed.map_or(!is_pulled, |all| {
        manifests.iter().any(|it| all.contains(it))
    })
}
