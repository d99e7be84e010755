//! The tasks and resources in use on each node, updated incrementally so that the scheduler need
//! not scan every task. Volatile: a new leader rebuilds it from the store.

use alloc::{collections::BTreeMap, vec::Vec};

use swarm_model::{
    id::{NodeId, ServiceId, TaskId},
    time::Timestamp,
    types::{GenericResource, PortConfig, Protocol, Resources, Task, TaskState},
};

use super::{
    failed_starts::FailedStarts,
    {
        generic_resources::Claimed,
        overlap::{Demand, Overlap},
    },
};

/// What is in use on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// Tasks that are wanted there.
    pub(super) tasks: u64,
    pub(super) reserved: Resources,
    pub(super) claimed: Claimed,
    services: BTreeMap<ServiceId, u64>,
    /// The number of tasks with each port: two while an update hands it over.
    pub(super) host_ports: BTreeMap<(Protocol, u16), u32>,
    pub(super) overlap: Overlap,
}

impl Usage {
    pub(super) fn of_service(&self, service: &ServiceId) -> u64 {
        self.services.get(service).copied().unwrap_or_default()
    }

    /// Counts a task that has these user-defined resources.
    pub(super) fn add(&mut self, task: &Task, claimed: &[GenericResource]) {
        add(&mut self.reserved, task.spec.resources.reservations);
        self.claimed.add(claimed);
        self.overlap
            .count(&task.service, &Demand::of(task, claimed), 1);
        if task.is_wanted() {
            self.tasks = self.tasks.saturating_add(1);
            let of_service = self.services.entry(task.service.clone()).or_default();
            *of_service = of_service.saturating_add(1);
        }
        for port in host_ports(task) {
            *self
                .host_ports
                .entry((port.protocol, port.published_port))
                .or_default() += 1;
        }
    }

    fn release(&mut self, footprint: &Footprint) {
        subtract(&mut self.reserved, footprint.reserved);
        self.claimed.remove(&footprint.claimed);
        self.overlap
            .count(&footprint.service, &footprint.demand, -1);
        if footprint.wanted {
            self.discount(&footprint.service);
        }
        for port in &footprint.host_ports {
            if let Some(tasks @ 2..) = self.host_ports.remove(port) {
                self.host_ports.insert(*port, tasks - 1);
            }
        }
    }

    fn discount(&mut self, service: &ServiceId) {
        self.tasks = self.tasks.saturating_sub(1);
        if let Some(count) = self.services.get_mut(service) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.services.remove(service);
            }
        }
    }
}

/// What one task uses.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Footprint {
    node: NodeId,
    service: ServiceId,
    /// A task that is stopping holds its resources but does not count in the ranking.
    wanted: bool,
    reserved: Resources,
    claimed: Vec<GenericResource>,
    host_ports: Vec<(Protocol, u16)>,
    demand: Demand,
}

/// A task that failed on a node.
#[derive(Clone, Debug)]
struct Failure {
    task: TaskId,
    spec_version: u64,
    at: Timestamp,
}

/// What runs where, and what failed where.
#[derive(Debug, Default)]
pub(crate) struct Placements {
    nodes: BTreeMap<NodeId, Usage>,
    tasks: BTreeMap<TaskId, Footprint>,
    failures: BTreeMap<ServiceId, BTreeMap<NodeId, Vec<Failure>>>,
    pub(crate) starts: FailedStarts,
    unused: Usage,
}

/// Failures of a service on a node after which other nodes are preferred.
const MANY_FAILURES: u64 = 5;
/// How long a failure counts.
const FAILURE_MEMORY: core::time::Duration = core::time::Duration::from_mins(5);

impl Placements {
    pub(super) fn usage(&self, node: &NodeId) -> &Usage {
        self.nodes.get(node).unwrap_or(&self.unused)
    }

    /// What would be in use on a node if these of its tasks had ended.
    pub(super) fn usage_without<'t>(
        &self,
        node: &NodeId,
        tasks: impl IntoIterator<Item = &'t Task>,
    ) -> Usage {
        let mut usage = self.usage(node).clone();
        for task in tasks {
            if let Some(footprint) = self.tasks.get(&task.id) {
                usage.release(footprint);
            }
        }
        usage
    }

    /// Updates the usage with a task's current state. Returns whether the task released its place.
    pub(crate) fn account(&mut self, task: &Task) -> bool {
        let held = self.forget(&task.id);
        self.remember_failure(task);
        self.starts.note(task);
        // A task of a global service has a node from the start, but uses it only after the
        // scheduler has placed it.
        let placed = task.status.state >= TaskState::Assigned;
        let live = placed && !task.status.state.is_terminal();
        if live {
            self.reserve(task, &task.node);
        }
        held && !live
    }

    /// Adds a task to a node's usage.
    pub(super) fn reserve(&mut self, task: &Task, node: &NodeId) {
        self.forget(&task.id);
        let footprint = Footprint {
            node: node.clone(),
            service: task.service.clone(),
            wanted: task.is_wanted(),
            reserved: task.spec.resources.reservations,
            claimed: task.generic_resources.clone(),
            demand: Demand::of(task, &task.generic_resources),
            host_ports: host_ports(task)
                .map(|port| (port.protocol, port.published_port))
                .collect(),
        };
        let usage = self.nodes.entry(node.clone()).or_default();
        usage.add(task, &footprint.claimed);
        self.tasks.insert(task.id.clone(), footprint);
    }

    /// Removes a task from its node's usage. Returns whether it was counted.
    pub(crate) fn forget(&mut self, task: &TaskId) -> bool {
        let Some(footprint) = self.tasks.remove(task) else {
            return false;
        };
        if let Some(usage) = self.nodes.get_mut(&footprint.node) {
            usage.release(&footprint);
        }
        true
    }

    /// Forgets the failures of a service that was removed.
    pub(crate) fn forget_service(&mut self, service: &ServiceId) {
        self.failures.remove(service);
        self.starts.forget_service(service);
    }

    fn remember_failure(&mut self, task: &Task) {
        if !matches!(task.status.state, TaskState::Failed | TaskState::Rejected) {
            return;
        }
        let of_service = self.failures.entry(task.service.clone()).or_default();
        let failures = of_service.entry(task.node.clone()).or_default();
        if failures.iter().any(|known| known.task == task.id) {
            return;
        }
        // The status has the time of the node's clock.
        let at = task.meta.updated_at;
        failures.retain(|known| at.since(known.at) <= FAILURE_MEMORY);
        failures.push(Failure {
            task: task.id.clone(),
            spec_version: task.spec_version,
            at,
        });
    }

    /// Recent failures of the task's service in this version on a node, or zero if there are few.
    pub(super) fn failures(&self, task: &Task, node: &NodeId, now: Timestamp) -> u64 {
        let known = self
            .failures
            .get(&task.service)
            .and_then(|all| all.get(node));
        let recent = known.into_iter().flatten().filter(|failure| {
            failure.spec_version == task.spec_version && now.since(failure.at) <= FAILURE_MEMORY
        });
        let count = u64::try_from(recent.count()).unwrap_or(u64::MAX);
        if count < MANY_FAILURES { 0 } else { count }
    }
}

/// The host-mode ports with a fixed number that a task uses on its node.
pub(super) fn host_ports(task: &Task) -> impl Iterator<Item = &PortConfig> {
    task.host_ports().filter(|port| port.published_port != 0)
}

fn add(sum: &mut Resources, other: Resources) {
    sum.nano_cpus = sum.nano_cpus.saturating_add(other.nano_cpus);
    sum.memory_bytes = sum.memory_bytes.saturating_add(other.memory_bytes);
}

fn subtract(sum: &mut Resources, other: Resources) {
    sum.nano_cpus = sum.nano_cpus.saturating_sub(other.nano_cpus);
    sum.memory_bytes = sum.memory_bytes.saturating_sub(other.memory_bytes);
}
