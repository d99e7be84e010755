//! Filters of containers.

use core::ops::RangeInclusive;

use swarm_core::{model::Protocol, standalone::parse_port, time::Timestamp};

use super::{Filters, matches_pattern};
use crate::{
    HttpError,
    container::{
        self, Container, ContainerState,
        view::{exposed_ports, published_ports},
    },
};

/// Filters of `/containers/json`.
pub const CONTAINERS: &[&str] = &[
    "ancestor",
    "before",
    "exited",
    "expose",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "name",
    "network",
    "publish",
    "since",
    "status",
    "volume",
];

/// Filters of containers. References to other containers have been resolved.
#[derive(Clone, Debug)]
pub struct ContainerFilters {
    filters: Filters,
    before: Option<Timestamp>,
    since: Option<Timestamp>,
    /// The identifiers of the images that `ancestor` stands for.
    images: Vec<String>,
}

impl ContainerFilters {
    /// Resolves the references of the filters `before` and `since` with the containers in `known`.
    pub fn new(filters: Filters, known: &[Container]) -> Result<Self, HttpError> {
        let created = |kind: &str| -> Result<Option<Timestamp>, HttpError> {
            let reference = filters.values(kind).and_then(|mut values| values.next());
            let found = reference.map(|reference| container::find(known, reference));
            Ok(found.transpose()?.map(|container| container.created_at))
        };
        for kind in ["expose", "publish"] {
            for value in filters.values(kind).into_iter().flatten() {
                port_range(value).ok_or_else(|| HttpError::invalid_value(kind, value))?;
            }
        }
        Ok(Self {
            before: created("before")?,
            since: created("since")?,
            images: Vec::new(),
            filters,
        })
    }

    /// Whether a container matches. With `all`, containers that do not run are included.
    pub fn matches(&self, container: &Container, all: bool) -> bool {
        let filters = &self.filters;
        let about_state = ["status", "exited"].map(|kind| filters.values(kind).is_some());
        (all || about_state.contains(&true) || container.is_active())
            && self.before.is_none_or(|at| container.created_at < at)
            && self.since.is_none_or(|at| container.created_at > at)
            && filters.any("ancestor", |value| {
                container.image == value
                    || container.image_id == value
                    || self.images.contains(&container.image_id)
            })
            && has_identity(filters, container)
            && has_state(filters, container)
            && has_resources(filters, container)
    }
}

fn has_identity(filters: &Filters, container: &Container) -> bool {
    let is_task = container.standalone.is_none();
    filters.prefix("id", &container.id)
        && filters.labels("label", &container.labels)
        && filters.any("name", |value| {
            matches_pattern(value, &container.name)
                || matches_pattern(value, &format!("/{}", container.name))
        })
        && filters.any("is-task", |value| matches!(value, "true" | "1") == is_task)
        && filters.any("isolation", |value| value.eq_ignore_ascii_case("default"))
}

fn has_state(filters: &Filters, container: &Container) -> bool {
    let has_exited = matches!(container.state, ContainerState::Exited { .. });
    filters.exact("status", container.state_name())
        && filters.exact("health", container.health_name())
        && filters.any("exited", |value| {
            has_exited && !container.is_active() && value.parse() == Ok(container.exit_code())
        })
}

fn has_resources(filters: &Filters, container: &Container) -> bool {
    filters.any("network", |value| is_on_network(container, value))
        && filters.any("volume", |value| {
            container.mounts.iter().any(|mount| {
                let origin = if mount.name.is_empty() {
                    &mount.source
                } else {
                    &mount.name
                };
                origin == value || mount.destination == value
            })
        })
        && filters.any("expose", |value| {
            let mut ports = exposed_ports(container).into_iter();
            container.is_running() && ports.any(|port| is_in_range(value, port))
        })
        && filters.any("publish", |value| {
            let mut ports = published_ports(container).into_iter();
            ports.any(|port| is_in_range(value, (port.host_port, port.protocol)))
        })
}

fn is_on_network(container: &Container, reference: &str) -> bool {
    let is_meant = |name: &str, id: &str| name == reference || id.starts_with(reference);
    let standalone = container.standalone.as_deref();
    let mut wanted = standalone
        .into_iter()
        .flat_map(|it| &it.networking.endpoints);
    let connected = standalone.and_then(|it| it.connected.as_ref());
    let mut connected = connected.into_iter().flat_map(|it| &it.endpoints);
    container
        .networks
        .iter()
        .any(|it| is_meant(&it.network, &it.network_id))
        || connected.any(|it| is_meant(&it.network_name, &it.network_id))
        || wanted.any(|it| it.network == reference)
}

/// Reads `80`, `80/udp` or `8000-8080/tcp`.
fn port_range(text: &str) -> Option<(RangeInclusive<u16>, Protocol)> {
    let (first, rest) = text
        .split_once('-')
        .map_or((None, text), |(first, rest)| (Some(first), rest));
    let (last, protocol) = parse_port(rest)?;
    let first = first.map_or(Some(last), |first| first.parse().ok())?;
    (first <= last).then_some((first..=last, protocol))
}

fn is_in_range(range: &str, (port, protocol): (u16, Protocol)) -> bool {
    port_range(range).is_some_and(|(ports, of)| of == protocol && ports.contains(&port))
}
