//! The source that a service's image keeps for as long as its name stays the same.

use alloc::format;

use super::claims::{RegistryReply, Replies, names_no_registry};
use crate::{
    image_reference::ImageReference,
    types::{LocalImage, STACK_IMAGE_LABEL, ServiceSpec, TaskSpec},
};

/// Where a pinned image has come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The registry of its name. An outage hands the name to no node.
    Registry,
    /// A node's build, under a name without a registry. Whoever takes that name on Docker Hub does
    /// not get the service.
    Nodes,
}

fn tagged_name(spec: &TaskSpec) -> Option<ImageReference> {
    let reference = ImageReference::parse(&spec.container.image).ok()?;
    let has_name = reference.digest().is_none() || reference.tag().is_some();
    has_name.then(|| reference.with_digest(None))
}

/// The name that an update leaves as it is, with the source of the image that it is pinned to. `None`
/// for another name or a service that is not pinned.
pub fn kept_source(
    current: &ServiceSpec,
    wanted: &ServiceSpec,
) -> Option<(ImageReference, Source)> {
    let name = tagged_name(&current.task)
        .filter(|name| Some(name) == tagged_name(&wanted.task).as_ref())?;
    if current.task.local_image.is_none() {
        let is_pinned = current.task.container.image.contains('@');
        return is_pinned.then_some((name, Source::Registry));
    }

    // Clients shorten `docker.io/shop/web`, and only this label shows that a file now has it.
    let written = wanted.annotations.labels.get(STACK_IMAGE_LABEL);
    let names_hub = written.is_some_and(|written| written.starts_with("docker.io/"));
    (names_no_registry(&name) && !names_hub).then_some((name, Source::Nodes))
}

/// Whether a reply says that the registry has no image of this name, rather than that it cannot tell.
pub fn is_absent(name: &ImageReference, reply: RegistryReply) -> bool {
    match reply {
        RegistryReply::NotFound => true,
        RegistryReply::Denied => names_no_registry(name),
        RegistryReply::Found | RegistryReply::Unreachable | RegistryReply::Failed => false,
    }
}

/// Whether the user has made a name the registry's: a node has pushed it, or has pulled it while no
/// node's own build is `found`.
pub fn is_handed_to_registry(found: Option<&LocalImage>, replies: &Replies) -> bool {
    let mut images = replies.values().flatten();
    images.any(|image| image.pushed || (image.pulled && found.is_none()))
}

/// Gives a specification the image that the service has now.
pub fn keep_image(spec: &mut TaskSpec, current: &TaskSpec) {
    spec.container.image.clone_from(&current.container.image);
    spec.local_image.clone_from(&current.local_image);
    (spec.placement.platforms).clone_from(&current.placement.platforms);
}

/// Pins a specification to the digest that its registry has for the name now.
pub fn follow_registry(spec: &mut TaskSpec, current: &TaskSpec, digest: &str) {
    keep_image(spec, current);
    if let Some((name, _)) = current.container.image.split_once('@') {
        spec.container.image = format!("{name}@{digest}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_unchanged_name_of_a_pinned_service_keeps_its_source() {
        use Source::{Nodes, Registry};
        let spec = |image: &str| {
            let image = image.replace('@', &format!("@sha256:{:0<63}", ""));
            ServiceSpec::replicated("app", &image, 1)
        };

        for (stored, is_local, sent, written, expected) in [
            ("app:1@a", false, "app:1", "", Some(Registry)),
            ("app:latest@a", false, "app", "", Some(Registry)),
            ("app:1@a", false, "app:1@b", "", Some(Registry)),
            ("app:1@a", false, "app:2", "", None),
            ("app@a", false, "app", "", None),
            ("app:1", false, "app:1", "", None),
            ("app:1@a", true, "app:1@b", "app:1", Some(Nodes)),
            ("app:1", true, "app:1", "", Some(Nodes)),
            ("me/app:1@a", true, "me/app:1@b", "docker.io/me/app:1", None),
            ("r.example/app:1@a", true, "r.example/app:1@b", "", None),
        ] {
            let (mut current, mut wanted) = (spec(stored), spec(sent));
            current.task.local_image = is_local.then(LocalImage::default);
            let labels = &mut wanted.annotations.labels;
            labels.insert(STACK_IMAGE_LABEL.into(), written.into());

            let source = kept_source(&current, &wanted).map(|(_, source)| source);
            assert_eq!(source, expected, "{stored} to {sent}");
        }
    }
}
