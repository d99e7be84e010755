//! The order in which services with shared volumes are created. A volume's first task gives it its
//! home, so the services with the least freedom come first.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use swarm_api::swarm::service_spec::ServiceSpec;

use crate::compose::Planned;

/// The named volumes, and whether each is read-only.
fn volumes(spec: &ServiceSpec) -> BTreeMap<&String, bool> {
    let containers = spec.task_template.container_spec.iter();
    let mounts = containers.flat_map(|it| &it.mounts);
    let named = mounts.filter(|it| it.kind == "volume" && !it.source.is_empty());
    named.map(|it| (&it.source, it.read_only)).collect()
}

/// Puts first the services that share a volume and have constraints, then those that share several.
/// Readers come last, and so take no room from the writers.
/// Each stays after those that it `awaits`, which are given by their keys.
pub(super) fn order(
    services: &mut Vec<Planned<ServiceSpec>>,
    awaits: impl Fn(&ServiceSpec, &str) -> bool,
) {
    let mut users: BTreeMap<String, usize> = BTreeMap::new();
    for (name, _) in services.iter().flat_map(|it| volumes(&it.spec)) {
        *users.entry(name.clone()).or_default() += 1;
    }
    let mut rest = std::mem::take(services);
    rest.sort_by_cached_key(|Planned { spec, .. }| {
        let mut shared = volumes(spec);
        shared.retain(|name, _| users[*name] > 1);
        let placement = spec.task_template.placement.as_ref();
        let is_constrained = placement.is_some_and(|it| !it.constraints.is_empty());
        Reverse((
            !shared.is_empty() && is_constrained,
            shared.len().max(1),
            !shared.values().any(|it| *it),
        ))
    });
    while !rest.is_empty() {
        let is_ready =
            |it: &Planned<ServiceSpec>| !rest.iter().any(|other| awaits(&it.spec, &other.key));
        let next = rest.iter().position(is_ready).unwrap_or(0);
        services.push(rest.remove(next));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service(name: &str, volumes: &[&str], constraints: &[&str]) -> Planned<ServiceSpec> {
        let mount = |it| json!({"Type": "volume", "Source": it, "ReadOnly": name == "admin"});
        let mounts: Vec<_> = volumes.iter().map(mount).collect();
        let task =
            json!({"ContainerSpec": {"Mounts": mounts}, "Placement": {"Constraints": constraints}});
        Planned {
            key: name.into(),
            spec: serde_json::from_value(json!({"Name": name, "TaskTemplate": task})).unwrap(),
        }
    }

    #[test]
    fn services_that_decide_a_shared_home_come_first_but_after_their_dependencies() {
        for (awaited, expected) in [
            ("", "db restic app cache admin"),
            ("app", "db app restic cache admin"),
        ] {
            let mut services = vec![
                service("admin", &["rows"], &[]),
                service("app", &["files"], &[]),
                service("cache", &["one", "two"], &["node.role==worker"]),
                service("db", &["rows"], &["node.role==manager"]),
                service("restic", &["files", "rows"], &[]),
            ];
            order(&mut services, |spec, key| {
                spec.name == "restic" && key == awaited
            });
            let names: Vec<&str> = services.iter().map(|it| it.spec.name.as_str()).collect();
            assert_eq!(names.join(" "), expected);
        }
    }
}
