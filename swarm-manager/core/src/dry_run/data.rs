//! The warnings about a service's volumes that follow from its request alone.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

use swarm_model::{
    store::Store,
    types::{ServiceSpec, VolumeData, VolumePolicy},
    volumes::{service_warnings, spec_warnings},
};

use crate::control::differences::volumes;

/// `store` is the state before the request. Without `has_placement` no rollout is followed.
pub(super) fn warnings(store: &Store, new: &ServiceSpec, has_placement: bool) -> Vec<String> {
    let (mounted, mut warnings) = (volumes(new), Vec::new());
    if let Some(swarm) = store.cluster().filter(|_| !mounted.is_empty()) {
        let records: Vec<_> = store.volumes().cloned().collect();
        let nodes: Vec<_> = store.nodes().cloned().collect();
        let of_request = if has_placement {
            spec_warnings
        } else {
            service_warnings
        };
        warnings = of_request(new, swarm, &records, &nodes);
    }
    let old = store.service_by_name(&new.annotations.name);
    for (path, name) in old.into_iter().flat_map(|it| volumes(it.serving_spec())) {
        if name.is_empty() || mounted.get(path).is_some_and(|it| !it.is_empty()) {
            continue;
        }
        let home = store.volume(name).filter(|it| !it.hostname.is_empty());
        let rest = match (mounted.iter().find(|it| *it.1 == name), home) {
            (Some((other, _)), _) => format!("which is at {other} instead"),
            (None, Some(volume)) => format!("which stays on {}", volume.hostname),
            (None, None) => "which is not deleted".into(),
        };
        warnings.push(format!(
            "{path} would no longer have the data of volume {name}, {rest}"
        ));
    }
    warnings
}

/// The warnings about the volumes with data that lose their last mount, each with its service's name.
/// [`warnings`] has those at whose path the service is left with an empty volume, or with none.
pub(super) fn unmounted<'s>(before: &'s Store, after: &Store) -> Vec<(&'s str, String)> {
    let mounted: BTreeSet<&str> = (after.services())
        .flat_map(|service| volumes(&service.spec).into_values())
        .collect();
    let has_data = |name: &str| {
        let volume = before.volume(name);
        volume.is_some_and(|volume| volume.data != VolumeData::Expected)
    };

    let mut found = Vec::new();
    for volume in before
        .volumes()
        .filter(|volume| volume.data == VolumeData::Present)
    {
        let users = volume.users.iter();
        for user in users.filter(|user| user.is_deployed && user.policy != VolumePolicy::Cache) {
            let is_unwarned = after.service_by_name(&user.service).is_none_or(|service| {
                let mut mounts = volumes(&service.spec).into_iter();
                mounts
                    .any(|(path, name)| path.trim_end_matches('/') == user.target && has_data(name))
            });
            if is_unwarned && !mounted.contains(user.source.as_str()) {
                let text = format!(
                    "volume {} loses its last mount, and its data stays on {}",
                    volume.name, volume.hostname
                );
                found.push((user.service.as_str(), text));
            }
        }
    }
    found
}
