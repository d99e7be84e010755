//! Filters of containers.

use swarm_core::time::Timestamp;

use super::{Filters, matches_pattern};
use crate::{
    HttpError,
    container::{self, Container, TASK_ID_LABEL},
};

/// Filters of `/containers/json`.
pub const CONTAINERS: &[&str] = &[
    "ancestor", "before", "exited", "health", "id", "is-task", "label", "name", "network", "since",
    "status", "volume",
];

/// Filters of containers. References to other containers have been resolved.
#[derive(Clone, Debug)]
pub struct ContainerFilters {
    filters: Filters,
    before: Option<Timestamp>,
    since: Option<Timestamp>,
}

impl ContainerFilters {
    /// Resolves the references of the filters `before` and `since` with the containers in `known`.
    pub fn new(filters: Filters, known: &[Container]) -> Result<Self, HttpError> {
        let created = |kind: &str| -> Result<Option<Timestamp>, HttpError> {
            let reference = filters.values(kind).and_then(|mut values| values.next());
            let found = reference.map(|reference| container::find(known, reference));
            Ok(found.transpose()?.map(|container| container.created_at))
        };
        Ok(Self {
            before: created("before")?,
            since: created("since")?,
            filters,
        })
    }

    /// Whether a container matches. With `all`, containers that do not run are included.
    pub fn matches(&self, container: &Container, all: bool) -> bool {
        self.before.is_none_or(|at| container.created_at < at)
            && self.since.is_none_or(|at| container.created_at > at)
            && is_listed(&self.filters, container, all)
    }
}

fn is_listed(filters: &Filters, container: &Container, all: bool) -> bool {
    let exit_code = match container.state {
        container::ContainerState::Exited { code, .. } => Some(code.to_string()),
        container::ContainerState::Created | container::ContainerState::Running { .. } => None,
    };
    let is_task = container.labels.contains_key(TASK_ID_LABEL);
    let every_state =
        all || filters.values("status").is_some() || filters.values("exited").is_some();
    (every_state || container.is_running())
        && filters.prefix("id", &container.id)
        && filters.any("name", |value| {
            matches_pattern(value, &container.name)
                || matches_pattern(value, &format!("/{}", container.name))
        })
        && filters.labels("label", &container.labels)
        && filters.exact("status", container.state_name())
        && filters.any("exited", |value| exit_code.as_deref() == Some(value))
        && filters.any("ancestor", |value| {
            container.image == value || container.image_id == value
        })
        && filters.any("network", |value| {
            container
                .networks
                .iter()
                .any(|network| network.network == value || network.network_id.starts_with(value))
        })
        && filters.any("volume", |value| {
            container
                .mounts
                .iter()
                .any(|mount| mount.name == value || mount.destination == value)
        })
        && filters.exact("health", container.health_name())
        && filters.any("is-task", |value| matches!(value, "true" | "1") == is_task)
}
