//! Recognizes a job that has failed for good. A failed task stays wanted until it is replaced, or
//! until the managers decide that its restart policy allows no replacement.

use std::collections::BTreeMap;

use swarm_api::swarm::service::Service;

use super::{COMPLETE, FAILED, ProgressError, TaskView};

/// Fails if each of the job's `total` places, slots or nodes, has succeeded or failed for good, and
/// at least one has failed. `tasks` are those of the current run.
pub(super) fn check<'a, K: Ord>(
    service: &Service,
    tasks: impl Iterator<Item = &'a TaskView>,
    place: impl Fn(&'a TaskView) -> K,
    total: u64,
) -> Result<(), ProgressError> {
    let mut places: BTreeMap<K, Vec<&TaskView>> = BTreeMap::new();
    for task in tasks {
        places.entry(place(task)).or_default().push(task);
    }
    let mut complete = 0;
    let mut failures = Vec::new();
    for tasks in places.into_values() {
        if tasks.iter().any(|task| task.state == COMPLETE) {
            complete += 1;
        } else if tasks.iter().all(|task| task.desired > COMPLETE) {
            let newest = tasks.into_iter().max_by_key(|task| task.created);
            failures.extend(newest.filter(|task| task.state >= FAILED));
        }
    }
    let failed = failures.len() as u64;
    match failures.into_iter().max_by_key(|task| task.created) {
        Some(last) if complete + failed >= total => Err(ProgressError::JobFailed {
            name: service.spec.name.clone(),
            failed,
            total,
            error: last.error.clone(),
        }),
        Some(_) | None => Ok(()),
    }
}
