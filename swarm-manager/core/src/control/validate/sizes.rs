//! Refuses specifications beyond the [limits](swarm_model::limits). These checks come before all
//! others, whose work they bound. An object that is beyond a limit already may stay so or shrink.

use alloc::format;

use serde::Serialize;
use swarm_model::{
    error::{Code, ControlError},
    limits::{
        MAX_ENV, MAX_ITEMS, MAX_NETWORKS, MAX_OBJECT_BYTES, MAX_PREFERENCES, MAX_REPLICAS,
        MAX_SERVICE_BYTES, MAX_TASK_HISTORY, MAX_TASKS_BYTES, max_tasks,
    },
    store::size_of,
    types::{ClusterSpec, ServiceMode, ServiceSpec, Subnet},
};

/// What is counted, how many there are, and the limit.
type Measure<'a> = (&'a str, u64, u64);

fn count(what: &str, found: usize, limit: usize) -> Measure<'_> {
    (what, found as u64, limit as u64)
}

fn check((what, found, limit): Measure<'_>, before: Option<u64>) -> Result<(), ControlError> {
    if found <= limit.max(before.unwrap_or_default()) {
        return Ok(());
    }
    let text = format!("too many {what}: {found}, the limit is {limit}");
    Err(ControlError::new(Code::InvalidArgument, text))
}

/// Checks a service. `stored` is the specification that it replaces.
pub(in crate::control) fn service(
    spec: &ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Result<(), ControlError> {
    let before = stored.map(measures);
    for (at, measure) in measures(spec).into_iter().enumerate() {
        check(measure, before.map(|before| before[at].1))?;
    }
    let (wanted, most) = (tasks(spec), max_tasks(spec));
    let shrinks = |stored| wanted <= tasks(stored) && most >= max_tasks(stored);
    if wanted <= most || stored.is_some_and(shrinks) {
        return Ok(());
    }
    let text = format!(
        "too many tasks for a specification of this size: {wanted}, the limit is {most}, because \
         the tasks of a service may take {} MiB",
        MAX_TASKS_BYTES >> 20
    );
    Err(ControlError::new(Code::InvalidArgument, text))
}

/// The number of tasks that the specification itself asks for. A job keeps those that succeeded.
fn tasks(spec: &ServiceSpec) -> u64 {
    match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob {
            total_completions, ..
        } => unless_negative(total_completions),
        ServiceMode::Global | ServiceMode::GlobalJob => 0,
    }
}

/// A job's negative number arrives as a very large one, and is refused later with Docker's text.
fn unless_negative(number: u64) -> u64 {
    number.cast_signed().max(0).cast_unsigned()
}

fn measures(spec: &ServiceSpec) -> [Measure<'static>; 12] {
    let (unit, concurrent) = match spec.mode {
        ServiceMode::ReplicatedJob { max_concurrent, .. } => {
            ("completions", unless_negative(max_concurrent))
        }
        ServiceMode::Replicated { .. } | ServiceMode::Global | ServiceMode::GlobalJob => {
            ("replicas", 0)
        }
    };
    let (container, placement) = (&spec.task.container, &spec.task.placement);
    let generic = &spec.task.resources.generic_reservations;
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ports = ports.map(|port| size_of(port) - port.name.len());
    let bytes = size_of(spec) - ports.sum::<usize>();
    [
        (unit, tasks(spec), MAX_REPLICAS),
        ("concurrent tasks", concurrent, MAX_REPLICAS),
        count("environment variables", container.env.len(), MAX_ENV),
        count("mounts", container.mounts.len(), MAX_ITEMS),
        count("secrets", container.secrets.len(), MAX_ITEMS),
        count("configs", container.configs.len(), MAX_ITEMS),
        count("networks", spec.task.networks.len(), MAX_NETWORKS),
        count("constraints", placement.constraints.len(), MAX_ITEMS),
        count(
            "placement preferences",
            placement.spread.len(),
            MAX_PREFERENCES,
        ),
        count("platforms", placement.platforms.len(), MAX_ITEMS),
        count("generic resources", generic.len(), MAX_ITEMS),
        count(
            "bytes in the service's specification",
            bytes,
            MAX_SERVICE_BYTES,
        ),
    ]
}

/// Checks the size of an object of another kind.
pub(in crate::control) fn object<T: Serialize>(
    kind: &str,
    spec: &T,
    stored: Option<&T>,
) -> Result<(), ControlError> {
    let what = format!("bytes in the {kind}'s labels and options");
    let before = stored.map(|stored| size_of(stored) as u64);
    check(count(&what, size_of(spec), MAX_OBJECT_BYTES), before)
}

/// Checks the cluster's settings.
pub(in crate::control) fn cluster(
    spec: &ClusterSpec,
    stored: Option<&ClusterSpec>,
) -> Result<(), ControlError> {
    let history = |spec: &ClusterSpec| spec.task_history_retention_limit.max(0).cast_unsigned();
    let measure = ("tasks in the history", history(spec), MAX_TASK_HISTORY);
    check(measure, stored.map(history))?;
    object("swarm", spec, stored)
}

/// Checks the number of default address pools.
pub(in crate::control) fn address_pools(pools: &[Subnet]) -> Result<(), ControlError> {
    check(count("default address pools", pools.len(), MAX_ITEMS), None)
}
