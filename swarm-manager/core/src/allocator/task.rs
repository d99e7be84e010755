//! Addresses of tasks: on the ingress network first if the service publishes ports there, then on
//! the networks of the specification in their order. A task with all its addresses moves from New
//! to Pending. If one is missing, the task stays New and its status says why.

use alloc::{collections::BTreeMap, string::ToString as _, vec::Vec};
use core::cmp::Reverse;

use swarm_model::{
    id::TaskId,
    store::Draft,
    types::{Condition, ConditionKind, Task, TaskState, TaskStatus, transition},
};

use super::{
    AllocationError,
    endpoint::{self, meshed},
    is_allocated,
};

/// Gives new tasks of one service their addresses. The newest come first, so that an address that a
/// task frees goes to its replacement.
pub(crate) fn allocate_tasks(
    draft: &mut Draft<'_>,
    ids: impl IntoIterator<Item = TaskId>,
    service_problem: Option<&AllocationError>,
) {
    let tasks = ids.into_iter().filter_map(|id| draft.task(&id));
    let mut tasks: Vec<_> = tasks
        .filter(|task| task.status.state == TaskState::New && task.is_wanted())
        .map(|task| (Reverse(task.meta.age()), task.id.clone()))
        .collect();
    tasks.sort();
    // Tasks of one specification fail alike, and each attempt searches a whole subnet.
    let mut problems: BTreeMap<u64, Condition> = BTreeMap::new();
    for (_age, id) in tasks {
        let Some(task) = draft.task(&id).filter(|_| draft.may_touch(&id)) else {
            continue;
        };
        let version = task.spec_version;
        if !problems.contains_key(&version) {
            let task = task.clone();
            let problem = service_problem.cloned();
            let problem = problem.or_else(|| attach_task(draft, task).err());
            problems.extend(problem.map(|problem| (version, condition(&problem))));
        }
        if let Some(problem) = problems.get(&version) {
            draft.explain_task(&id, problem);
        }
    }
}

fn condition(error: &AllocationError) -> Condition {
    let kind = if matches!(error, AllocationError::Plugin { .. }) {
        ConditionKind::NetworkPlugin
    } else {
        ConditionKind::Unallocated
    };
    Condition::new(kind, error.to_string())
}

fn attach_task(draft: &mut Draft<'_>, mut task: Task) -> Result<(), AllocationError> {
    let Some(service) = draft.service(&task.service) else {
        return Ok(());
    };
    if !is_allocated(service) {
        return Ok(());
    }
    // A task of an earlier specification comes with that one's ports.
    let given = task.endpoint.take().or_else(|| service.endpoint.clone());
    let mut wanted = Vec::new();
    if given
        .as_ref()
        .is_some_and(|endpoint| meshed(&endpoint.ports))
    {
        wanted.push(endpoint::ingress(draft)?);
    }
    wanted.extend(task.spec.networks.iter().cloned());
    task.attachments = endpoint::attach(draft, &wanted, &[], endpoint::Holder::Container)?;
    task.endpoint = given;
    let next = TaskStatus {
        timestamp: draft.now(),
        state: TaskState::Pending,
        message: "pending task scheduling".to_string(),
        ..TaskStatus::default()
    };
    let moved = transition::advance(transition::Component::Allocator, &mut task.status, next);
    // The state was checked above, so the step is allowed.
    if moved.is_ok() {
        draft.put_task(task);
    }
    Ok(())
}
