//! Judges the labels of an object by the [table]. An invalid value is refused, and so is a misspelt
//! or misplaced label of ours that a request adds. One that an object has from an earlier release, or
//! that may be another tool's, gets a warning that names the right form.

use alloc::{format, string::String, vec::Vec};

use super::{
    near_miss,
    policy::{self, unmatched::Services},
    rebalance, sleep,
    table::{self, Kind, Label},
    traffic,
};
use crate::{
    standalone::Definition,
    types::{Annotations, ContainerSpec, Labels, MountKind, NetworkDriver, ServiceSpec},
};

/// Refuses invalid values, and labels without effect under a reserved prefix.
pub fn check(kind: Kind, labels: &Labels) -> Result<(), String> {
    for (name, value) in labels {
        if let Some(label) = table::find(name).filter(|label| label.of.contains(&kind)) {
            if let Some((_, parse)) = label.value {
                parse(&[(name.clone(), value.clone())].into())?;
            }
        } else if kind.reserved().iter().any(|it| name.starts_with(it)) {
            return Err(mistake(kind, name)
                .or_else(|| unknown(name))
                .unwrap_or_default());
        }
    }
    Ok(())
}

/// Refuses the labels that were meant as ours and have no effect, except those that `is_accepted`.
pub fn check_added(
    kind: Kind,
    labels: &Labels,
    is_accepted: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let added = labels.keys().filter(|name| !is_accepted(name));
    let mut meant = added.filter(|name| is_meant(kind, name));
    meant
        .find_map(|name| mistake(kind, name).or_else(|| unknown(name)))
        .map_or(Ok(()), Err)
}

/// The same for a service, its containers and its volumes. A file may give one list of labels to both
/// the service and its containers.
pub fn check_added_to_service(
    spec: &ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Result<(), String> {
    let (own, container) = (&spec.annotations.labels, &spec.task.container);
    let is_also = |kind, labels: &Labels, name: &str| {
        labels.contains_key(name) && table::find(name).is_some_and(|label| label.of.contains(&kind))
    };

    check_added(Kind::Service, own, |name| {
        stored.is_some_and(|stored| stored.annotations.labels.contains_key(name))
            || is_also(Kind::Task, &container.labels, name)
    })?;
    check_added(Kind::Task, &container.labels, |name| {
        stored.is_some_and(|stored| stored.task.container.labels.contains_key(name))
            || is_also(Kind::Service, own, name)
    })?;

    volume_labels(container).try_for_each(|labels| {
        check_added(Kind::Volume, labels, |name| {
            let stored = stored.map(|stored| &stored.task.container);
            let mut earlier = stored.into_iter().flat_map(volume_labels);
            earlier.any(|labels| labels.contains_key(name))
        })
    })
}

/// Whether a name is too close to our labels to be another tool's.
fn is_meant(kind: Kind, name: &str) -> bool {
    if table::find(name).is_some() {
        // Compose runs stack files too, and gives containers the labels of services.
        return kind != Kind::Container;
    }
    kind.claimed().iter().any(|prefix| name.starts_with(prefix))
        || (name.starts_with("swarm.") && near_miss::nearest(name).is_some())
}

fn unknown(name: &str) -> Option<String> {
    (table::find(name).is_none()).then(|| format!("label {name} is not known"))
}

/// A warning for each label that is misspelt, is empty, or belongs to another kind of object.
pub fn warnings(kind: Kind, labels: &Labels) -> Vec<String> {
    let warning = |(name, value): (&String, &String)| {
        let is_ours = || table::find(name).is_some_and(|label| label.value.is_some());
        let is_empty = value.trim().is_empty() && is_ours();
        let empty = is_empty.then(|| format!("label {name} is empty, and has no effect"));
        mistake(kind, name).or(empty)
    };
    labels.iter().filter_map(warning).collect()
}

/// The warnings about a service, its containers and its volumes. `existing` are the swarm's
/// services, which only rules of a policy need.
pub fn service_warnings(spec: &ServiceSpec, existing: &[Annotations]) -> Vec<String> {
    let (own, container) = (&spec.annotations, &spec.task.container);
    // A stack's services are created one by one.
    let services = if own.stack().is_empty() {
        Services::All(existing)
    } else {
        Services::OfUnfinishedStack(existing)
    };
    let mut found = warnings(Kind::Service, &own.labels);
    found.extend(warnings(Kind::Task, &container.labels));
    found.extend(volume_warnings(container));
    found.extend(rebalance::warning(spec));
    found.extend(sleep::warnings(spec));
    found.extend(policy::unmatched::warnings(own, services));
    found.extend(policy::domain::warnings(spec));
    found
}

/// The warning about such a label that a service has from an earlier release.
pub fn ignored_label(spec: &ServiceSpec) -> Option<String> {
    check_added_to_service(spec, None).err()
}

/// The warnings about a network.
pub fn network_warnings(network: &Annotations, existing: &[Annotations]) -> Vec<String> {
    let services = if network.stack().is_empty() {
        Services::BeforeMembers(existing)
    } else {
        Services::OfUnfinishedStack(existing)
    };
    let mut found = warnings(Kind::Network, &network.labels);
    found.extend(policy::unmatched::warnings(network, services));
    found
}

/// The warnings about a standalone container and its volumes. `bypass`: the driver of one of its
/// networks that bypasses the data path.
pub fn container_warnings(container: &Definition, bypass: Option<&NetworkDriver>) -> Vec<String> {
    let labels = &container.spec.labels;
    let mut found = warnings(Kind::Container, labels);
    found.extend(volume_warnings(&container.spec));
    for name in traffic::allow_lists(labels).keys() {
        let reason: &str = if let Some(driver) = bypass {
            &format!("on {driver} networks: their packets bypass the data path")
        } else if traffic::restricts_one_of(name, container) {
            continue;
        } else if container.networking.ports.is_empty() {
            "without a published port: it restricts only those of --publish"
        } else {
            "on these ports: its suffix must be a port of the host, as in --publish PORT:80"
        };
        found.push(format!("label {name} has no effect {reason}"));
    }
    found
}

fn volume_warnings(container: &ContainerSpec) -> impl Iterator<Item = String> {
    volume_labels(container).flat_map(|labels| warnings(Kind::Volume, labels))
}

fn volume_labels(container: &ContainerSpec) -> impl Iterator<Item = &Labels> {
    container
        .mounts
        .iter()
        .filter_map(|mount| match &mount.kind {
            MountKind::Volume(volume) => Some(&volume.labels),
            MountKind::Bind(_) | MountKind::Tmpfs(_) => None,
        })
}

/// Why a label has no effect on this kind of object. `None` if it has one, or is another tool's.
fn mistake(kind: Kind, name: &str) -> Option<String> {
    let place = kind.name();
    if let Some(label) = table::find(name) {
        // The product's own labels come along when a user copies those of an object.
        let is_misplaced = label.value.is_some() && !label.of.contains(&kind);
        return is_misplaced
            .then(|| format!("label {name} has no effect on {place}: {}", advice(label)));
    }
    let unknown = format!("label {name} is not known, and has no effect");
    if let Some(label) = near_miss::nearest(name) {
        let meant = format!("{unknown}: did you mean {}?", form(label));
        return Some(if label.of.contains(&kind) {
            meant
        } else {
            format!("{meant} That has none on {place}: {}", advice(label))
        });
    }
    let family = near_miss::family(name);
    let own = family.iter().filter(|label| label.of.contains(&kind));
    let own: Vec<String> = own.map(|label| form(label)).collect();
    if own.is_empty() {
        let all: Vec<String> = family.iter().map(|label| form(label)).collect();
        let others = format!(
            "{unknown} on {place}: other objects take {}",
            all.join(", ")
        );
        return (!all.is_empty()).then_some(others);
    }
    let verb = if kind == Kind::Task { "take" } else { "takes" };
    Some(format!("{unknown}: {place} {verb} {}", own.join(", ")))
}

/// The name of a label with its optional suffix.
pub(super) fn form(label: &Label) -> String {
    match label.suffix {
        "" => label.name.into(),
        suffix => format!("{}[{suffix}]", label.name),
    }
}

fn advice(label: &Label) -> String {
    if !label.instead.is_empty() {
        return label.instead.into();
    }
    let with_flag = |kind: &Kind| Some(format!("{} ({})", kind.name(), kind.flag()?));
    let places: Vec<String> = label.of.iter().filter_map(with_flag).collect();
    format!("set it on {}", places.join(" or on "))
}
