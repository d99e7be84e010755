//! The warnings about a service's volumes that follow from its request alone.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    store::Store,
    types::ServiceSpec,
    volumes::{service_warnings, spec_warnings},
};

use super::changes::volumes;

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
    for (path, name) in old.into_iter().flat_map(|it| volumes(&it.spec)) {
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
