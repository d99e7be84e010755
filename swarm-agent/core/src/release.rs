//! What the role `release` may change in a service. Everything that is not named here is frozen,
//! so a field that is added to a specification is safe by default.

use alloc::{
    collections::BTreeSet,
    string::{String, ToString as _},
    vec::Vec,
};

use swarm_model::{
    id::ServiceId,
    image_reference::ImageReference,
    labels::{start, update},
    limits::MAX_RELEASED_REPLICAS,
    types::{
        Labels, STACK_IMAGE_LABEL, STACK_LABEL, Service, ServiceMode, ServiceSpec, StoredFile,
    },
};

use crate::host_root::host_root;

/// Why a change needs the role `admin`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReleaseRefusal {
    /// The image is from another repository.
    #[error("the role release may change only the tag or digest of the image {0}")]
    Repository(String),
    /// There would be too many tasks.
    #[error("the role release may not scale a service to more than {0} replicas")]
    Replicas(u64),
    /// Its image would have root on the host, for this reason.
    #[error(
        "the role release may not change a service that {0}, unless an admin runs `user update --allow-host-root` for its user"
    )]
    HostRoot(String),
    /// Something else differs: compare what [`frozen`] leaves of both specifications.
    #[error(
        "the role release may change only the image, the label swarm.start.release and the replicas"
    )]
    Frozen,
}

/// The specification to store if a user with the role `release` asks for `wanted`. It is `current`
/// with the permitted parts of `wanted`, so nothing that the comparison ignores takes effect.
pub fn release(current: &ServiceSpec, wanted: &ServiceSpec) -> Result<ServiceSpec, ReleaseRefusal> {
    let image = &current.task.container.image;
    if !is_same_repository(image, &wanted.task.container.image) {
        let name = ImageReference::parse(image).map(|it| it.familiar_name());
        return Err(ReleaseRefusal::Repository(name.unwrap_or_default()));
    }
    if frozen(current) != frozen(wanted) {
        return Err(ReleaseRefusal::Frozen);
    }
    let limit = replicas(current).max(MAX_RELEASED_REPLICAS);
    if replicas(wanted) > limit {
        return Err(ReleaseRefusal::Replicas(limit));
    }
    let mut next = current.clone();
    copy_permitted(wanted, &mut next);
    Ok(next)
}

/// Whether a user may touch a service that has these specifications: the present one, and that
/// which still makes its tasks.
pub fn admit<'a>(
    specs: impl IntoIterator<Item = &'a ServiceSpec>,
    allows_host_root: bool,
) -> Result<(), ReleaseRefusal> {
    let reason = specs
        .into_iter()
        .find_map(host_root)
        .filter(|_| !allows_host_root);
    reason.map_or(Ok(()), |reason| Err(ReleaseRefusal::HostRoot(reason)))
}

/// Whether two references differ at most in their tag and digest.
pub fn is_same_repository(one: &str, other: &str) -> bool {
    let repository = |text| ImageReference::parse(text).map(|it| it.familiar_name());
    one == other || repository(one).is_ok_and(|name| repository(other) == Ok(name))
}

/// Whether an image is from the registry at `HOST[:PORT]`.
pub fn is_from_registry(image: &str, registry: &str) -> bool {
    ImageReference::parse(image).is_ok_and(|it| it.domain().eq_ignore_ascii_case(registry))
}

fn stack(labels: &Labels) -> Option<&String> {
    labels.get(STACK_LABEL)
}

/// Keeps a user's own services, and the others of their stacks.
pub fn with_their_stacks(mut services: Vec<Service>, own: &[ServiceId]) -> Vec<Service> {
    let owned = services.iter().filter(|it| own.contains(&it.id));
    let stacks: BTreeSet<String> = owned
        .filter_map(|it| stack(&it.spec.annotations.labels).cloned())
        .collect();
    services.retain(|it| {
        own.contains(&it.id)
            || stack(&it.spec.annotations.labels).is_some_and(|name| stacks.contains(name))
    });
    services
}

/// Whether one of these services uses a version of a secret or config, or is in its stack.
pub fn is_file_of(file: &StoredFile, services: &[Service]) -> bool {
    let of_file = stack(&file.spec.annotations.labels);
    services.iter().any(|Service { spec, .. }| {
        let mut used = spec.task.container.files();
        (of_file.is_some() && of_file == stack(&spec.annotations.labels))
            || used.any(|(kind, it)| (kind, it.name.as_str()) == file.lineage())
    })
}

/// A specification without what a client has asked the registry, and without the differences that
/// mean nothing. Two deployments of one file have the same.
pub fn unresolved(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone().normalized();
    if let Ok(image) = ImageReference::parse(&spec.task.container.image) {
        spec.task.container.image = image.with_digest(None).to_string();
    }
    spec.task.placement.platforms.clear();
    spec
}

/// What the role `release` may not change, without the differences that mean nothing.
pub fn frozen(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    copy_permitted(&ServiceSpec::default(), &mut spec);
    spec.normalized()
}

fn copy_permitted(from: &ServiceSpec, to: &mut ServiceSpec) {
    if let ServiceMode::Replicated { replicas: count } = &mut to.mode {
        *count = replicas(from);
    }
    let labels = &mut to.annotations.labels;
    for name in [
        STACK_IMAGE_LABEL,
        start::RELEASE,
        update::PROMOTE,
        update::RESTORE,
    ] {
        labels.remove(name);
        let label = from.annotations.labels.get_key_value(name);
        labels.extend(label.map(|(name, value)| (name.clone(), value.clone())));
    }
    let (from, to) = (&from.task, &mut to.task);
    to.force_update = from.force_update;
    to.local_image.clone_from(&from.local_image);
    to.placement.platforms.clone_from(&from.placement.platforms);
    let (from, to) = (&from.container, &mut to.container);
    to.image.clone_from(&from.image);
    to.registry_auth.clone_from(&from.registry_auth);
}

fn replicas(spec: &ServiceSpec) -> u64 {
    match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::Global | ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => 0,
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use swarm_model::{
        devices::{DEVICES, PRIVILEGED},
        types::{GenericResource, Mount},
    };

    use super::*;

    fn web(image: &str, replicas: u64) -> ServiceSpec {
        let mut spec = ServiceSpec::replicated("web", image, replicas);
        let mount = |target: &str| Mount {
            target: target.into(),
            ..Mount::default()
        };
        spec.task.container.mounts = vec![mount("/b"), mount("/a")];
        spec
    }

    #[test]
    fn a_release_takes_the_tag_and_the_replicas_and_keeps_the_rest_as_it_is_stored() {
        let mut next = web("docker.io/shop/web:2", 100);
        next.task.force_update = 1;
        let label = (STACK_IMAGE_LABEL.into(), "shop/web:2".into());
        next.annotations
            .labels
            .extend([label, (start::RELEASE.into(), "2".into())]);
        let mut sent = next.clone();
        sent.task.container.mounts.reverse();
        sent.insert_defaults();
        sent.notation.push("TaskTemplate.Resources".into());
        assert_eq!(release(&web("shop/web:1", 2), &sent), Ok(next));
        assert_eq!(release(&web("a", 500), &web("a", 400)), Ok(web("a", 400)));
    }

    /// A rollback asks for the previous specification in the same way.
    #[test]
    fn a_release_adds_no_devices_and_needs_consent_to_run_its_image_with_them() {
        let edits: [fn(&mut ServiceSpec); 3] = [
            |it| it.task.container.labels = [(DEVICES.into(), "/dev/fuse".into())].into(),
            |it| it.task.container.labels = [(PRIVILEGED.into(), "true".into())].into(),
            |it| {
                let gpu = GenericResource::parse_all(&["GPU=1"]);
                it.task.resources.generic_reservations = gpu.unwrap();
            },
        ];
        for edit in edits {
            let [plain, mut with, mut newer] = ["a:1", "a:1", "a:2"].map(|image| web(image, 1));
            edit(&mut with);
            edit(&mut newer);
            assert_eq!(release(&plain, &with), Err(ReleaseRefusal::Frozen));
            assert_eq!(release(&with, &plain), Err(ReleaseRefusal::Frozen));
            assert_eq!(release(&with, &newer), Ok(newer));
            assert!(matches!(
                admit([&plain, &with], false),
                Err(ReleaseRefusal::HostRoot(_))
            ));
            assert_eq!(
                [admit([&with], true), admit([&plain], false)],
                [Ok(()), Ok(())]
            );
        }
    }

    #[test]
    fn a_registry_is_known_by_its_host_and_port() {
        for (image, registry, expected) in [
            ("shop/web:1", "docker.io", true),
            ("registry.example:5000/web", "Registry.example:5000", true),
            ("registry.example:5000/web", "registry.example", false),
            ("registry.example/web", "docker.io", false),
            ("", "", false),
        ] {
            assert_eq!(
                is_from_registry(image, registry),
                expected,
                "{image} {registry}"
            );
        }
    }

    #[test]
    fn every_other_change_is_refused() {
        let current = web("shop/web:1", 2);
        for image in ["shop/web2:1", "evil.example/shop/web:1", "shop/web/x", ""] {
            let refusal = ReleaseRefusal::Repository("shop/web".into());
            assert_eq!(release(&current, &web(image, 2)), Err(refusal));
        }
        let many = web("shop/web:1", 101);
        assert_eq!(release(&current, &many), Err(ReleaseRefusal::Replicas(100)));
        let edits: [fn(&mut ServiceSpec); 6] = [
            |it| it.annotations.labels = [(start::AFTER.into(), "db:healthy".into())].into(),
            |it| it.mode = ServiceMode::Global,
            |it| it.task.container.env.push("A=1".into()),
            |it| it.task.container.mounts.truncate(1),
            |it| {
                it.task
                    .placement
                    .constraints
                    .push("node.role==manager".into());
            },
            |it| drop(it.annotations.labels.insert("a".into(), "b".into())),
        ];
        for edit in edits {
            let mut wanted = current.clone();
            edit(&mut wanted);
            assert_eq!(release(&current, &wanted), Err(ReleaseRefusal::Frozen));
        }
    }
}
