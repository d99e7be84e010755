//! Filters of nodes, services, tasks, secrets and configs.

use std::collections::BTreeSet;

use swarm_model::{
    id::{NodeId, ServiceId},
    requests::ServiceSelection,
    rollout::is_task_dirty,
    types::{self, Labels, Role, ServiceMode, TaskState},
};

use super::Filters;
use crate::{HttpError, json::enum_names::EnumName as _};

/// Filters of `/nodes`.
pub const NODES: &[&str] = &["id", "label", "node.label", "membership", "name", "role"];

/// Whether a node matches. Every node in the store is a member, so `membership=pending` matches
/// none.
pub fn node(filters: &Filters, node: &types::Node) -> bool {
    let description = node.description.as_ref();
    let hostname = description.map_or("", |description| description.hostname.as_str());
    let name = match node.spec.annotations.name.as_str() {
        "" => hostname,
        name => name,
    };
    let no_labels = Labels::new();
    let engine = description.map_or(&no_labels, |description| &description.engine_labels);
    let role: Role = node.spec.role;
    filters.prefix("id", node.id.as_str())
        && filters.prefix("name", name)
        && filters.labels("label", engine)
        && filters.labels("node.label", &node.spec.annotations.labels)
        && filters.exact("role", role.api_name())
        && filters.exact("membership", "accepted")
}

/// Filters of `/services`.
pub const SERVICES: &[&str] = &["id", "label", "mode", "name", "runtime"];

/// Filters of services.
#[derive(Clone, Debug)]
pub struct ServiceFilters {
    filters: Filters,
    /// The filters that a manager can apply.
    pub selection: ServiceSelection,
}

impl ServiceFilters {
    /// Takes filters that were parsed with [`SERVICES`].
    pub fn new(filters: Filters) -> Self {
        let values = |kind| {
            let values = filters.values(kind).into_iter().flatten();
            values.map(str::to_owned).collect()
        };
        let selection = ServiceSelection {
            ids: values("id"),
            names: values("name"),
            labels: values("label"),
        };
        Self { filters, selection }
    }

    /// Whether a service matches.
    pub fn matches(&self, service: &types::Service) -> bool {
        let mode = match service.spec.mode {
            ServiceMode::Replicated { .. } => "replicated",
            ServiceMode::Global => "global",
            ServiceMode::ReplicatedJob { .. } => "replicated-job",
            ServiceMode::GlobalJob => "global-job",
        };
        self.selection.matches(service)
            && self.filters.exact("mode", mode)
            && self.filters.exact("runtime", "container")
    }
}

/// Filters of `/tasks`.
pub const TASKS: &[&str] = &[
    "_up-to-date",
    "desired-state",
    "id",
    "label",
    "name",
    "node",
    "runtime",
    "service",
];

/// Filters of tasks. References to services and nodes have been resolved.
#[derive(Clone, Debug, Default)]
pub struct TaskFilters {
    filters: Filters,
    services: Option<BTreeSet<ServiceId>>,
    nodes: Option<BTreeSet<NodeId>>,
    desired: Option<Vec<TaskState>>,
    up_to_date: bool,
}

impl TaskFilters {
    /// Checks the values. `services` and `nodes` are the objects that the filters of that name
    /// refer to.
    pub fn new(
        filters: Filters,
        services: Option<BTreeSet<ServiceId>>,
        nodes: Option<BTreeSet<NodeId>>,
    ) -> Result<Self, HttpError> {
        let state = |value: &str| {
            let name = value.to_ascii_lowercase();
            let mut states = TaskState::ALL.into_iter();
            states.find(|state| state.name() == name).ok_or_else(|| {
                HttpError::new(500, format!("Invalid desired-state filter: '{value}'"))
            })
        };
        let desired = filters
            .values("desired-state")
            .map(|values| values.map(state).collect::<Result<Vec<_>, _>>())
            .transpose()?;
        let up_to_date = filters
            .values("_up-to-date")
            .is_some_and(|mut values| values.any(|value| matches!(value, "true" | "1")));
        Ok(Self {
            filters,
            services,
            nodes,
            desired,
            up_to_date,
        })
    }

    /// Whether [`Self::matches`] needs the tasks' services and nodes.
    pub fn needs_services(&self) -> bool {
        self.up_to_date
    }

    /// Whether a task matches. `service` is the task's service, if it still exists. A task that was
    /// made from an older specification is not up to date, unless only the placement differs and
    /// its `node` still fits, or it is of a job's current run, which outlasts a new secret.
    pub fn matches(
        &self,
        task: &types::Task,
        service: Option<&types::Service>,
        node: Option<&types::Node>,
    ) -> bool {
        let current = service.is_some_and(|service| {
            let run = service.job_status.map(|job| job.iteration);
            // A client that has scaled the service down waits for the end of the removed tasks.
            (run.is_some() && run == task.job_iteration)
                || (run.is_none() && task.desired_state == TaskState::Remove)
                || !is_task_dirty(service, task, node)
        });
        self.filters.prefix("id", task.id.as_str())
            && self.filters.prefix("name", &task.container_name())
            && self
                .filters
                .labels("label", &task.service_annotations.labels)
            && self.filters.exact("runtime", "container")
            && self
                .services
                .as_ref()
                .is_none_or(|services| services.contains(&task.service))
            && self
                .nodes
                .as_ref()
                .is_none_or(|nodes| nodes.contains(&task.node))
            && self
                .desired
                .as_ref()
                .is_none_or(|states| states.contains(&task.desired_state))
            && (!self.up_to_date || current)
    }
}

/// Filters of `/secrets` and `/configs`.
pub const FILES: &[&str] = &["id", "label", "name", "names"];

/// Whether a secret or config matches.
pub fn file(filters: &Filters, file: &types::StoredFile) -> bool {
    let annotations = &file.spec.annotations;
    filters.prefix("id", file.id.as_str())
        && filters.prefix("name", &annotations.name)
        && filters.exact("names", &annotations.name)
        && filters.labels("label", &annotations.labels)
}
