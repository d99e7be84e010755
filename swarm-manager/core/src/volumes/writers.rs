//! The rule of one writer, as far as the leader can keep it. The agent also waits for containers
//! that the managers have given up.

use alloc::{format, string::String};

use swarm_model::{
    constraint::Constraint,
    id::NodeId,
    labels::volume::WRITERS,
    store::Draft,
    types::{Node, Service, Task, Volume, VolumeAccess, VolumeData, VolumePolicy},
    volumes::{Mounted, access_of, live_tasks, mounted, policy_for, policy_of},
};

/// What another writer on a node means for a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rival {
    /// The task waits, for this reason.
    Blocks(String),
    /// The task does not go there for the volume's sake.
    Repels,
}

/// The tasks on a node that write to a volume and have not ended.
pub(super) fn writers_on<'d>(
    draft: &'d Draft<'_>,
    node: &'d NodeId,
    name: &'d str,
) -> impl Iterator<Item = &'d Task> {
    live_tasks(draft, node, name).filter(move |task| writes(task, name))
}

pub(super) fn writes(task: &Task, name: &str) -> bool {
    mounted(task)
        .iter()
        .any(|it| it.name == name && it.is_writable)
}

/// Whether the task is about to get its stop signal, or has got it.
pub(super) fn is_stopping(draft: &Draft<'_>, task: &Task) -> bool {
    !task.is_wanted() || task.draining || draft.service(&task.service).is_none()
}

/// The writer on `node` that the task must not join. The earlier tasks of its own slot are left to
/// the orchestrators, which stop them first.
pub(super) fn rival(
    draft: &Draft<'_>,
    task: &Task,
    (mount, policy): &(Mounted, VolumePolicy),
    node: &NodeId,
) -> Option<Rival> {
    let name = &mount.name;
    let writable = Mounted {
        is_writable: true,
        ..mount.clone()
    };
    let tolerates = |task: &Task, mount| {
        draft.service(&task.service).is_some_and(|service| {
            let access = access_of(&service.spec, draft.volume(name), mount);
            service.spec.mode.is_per_node() || access.tolerates_writers(*policy)
        })
    };
    if tolerates(task, mount) {
        return None;
    }
    let rivals = writers_on(draft, node, name).filter(|other| {
        // Without a policy, replicas that Docker's rules have put on one node stay together.
        let is_own =
            other.service == task.service && (other.slot == task.slot || !policy.is_strict());
        !is_own && !tolerates(other, &writable)
    });
    let rival = rivals.min_by_key(|other| is_stopping(draft, other));
    let volume = draft.volume(name).filter(|it| it.node == *node);
    let senior = volume.and_then(|it| claimant(draft, task, it));
    let other = senior.or_else(|| Some(rival?.service_annotations.name.as_str()))?;
    let own = task.service_annotations.name.as_str();
    let makes_way = |it| {
        is_stopping(draft, it) || volume.and_then(|volume| claimant(draft, it, volume)) == Some(own)
    };
    Some(if senior.is_none() && rival.is_some_and(makes_way) {
        Rival::Blocks(format!(
            "volume {name} is in use until a task of {other} has stopped"
        ))
    } else if policy.is_strict() || volume.is_some() && would_run_empty(draft, task, node) {
        Rival::Blocks(format!(
            "volume {name} has one writer, a task of {other}: mount it read-only, or consent to more with the label {WRITERS}=many"
        ))
    } else {
        Rival::Repels
    })
}

/// The service that has used the volume before the task's did, and that writes at its home or is
/// about to. The order of a deployment thus does not decide which service gets the data.
fn claimant<'v>(draft: &Draft<'_>, task: &Task, volume: &'v Volume) -> Option<&'v str> {
    let home = draft.node(&volume.node)?;
    let claims = |service: &Service| {
        let constraints = Constraint::parse_all(&service.spec.task.placement.constraints);
        let mut tasks = draft
            .tasks_of_service(&service.id)
            .filter(|it| it.is_wanted());
        !service.spec.mode.is_job()
            && constraints.iter().all(|it| it.matches(home))
            && tasks.any(|it| it.node.is_empty() || it.node == home.id)
    };
    let earlier = volume
        .users
        .iter()
        .take_while(|it| it.service != task.service_annotations.name);
    let mut writers = earlier.filter(|it| it.is_active && it.access == VolumeAccess::Exclusive);
    let found = writers.find(|it| draft.service_by_name(&it.service).is_some_and(claims));
    found.map(|it| it.service.as_str())
}

/// Whether a task at the home has to leave it to an earlier writer. A job ends by itself.
pub(super) fn must_make_way(draft: &Draft<'_>, task: &Task, volume: &Volume) -> bool {
    let user = volume.user(&task.service_annotations.name);
    user.is_some_and(|it| it.access == VolumeAccess::Exclusive)
        && task.job_iteration.is_none()
        && claimant(draft, task, volume).is_some()
}

/// Whether the task is a job that may run at the home, and would be sent to another node. A backup or
/// a migration would succeed there on an empty volume.
fn would_run_empty(draft: &Draft<'_>, task: &Task, home: &NodeId) -> bool {
    let constraints = Constraint::parse_all(&task.spec.placement.constraints);
    let fits = |node: &Node| node.accepts_tasks() && constraints.iter().all(|it| it.matches(node));
    task.job_iteration.is_some()
        && draft.node(home).is_some_and(fits)
        && draft.nodes().any(|node| node.id != *home && fits(node))
}

/// Whether the task must have ended before the next one of its slot starts.
pub(crate) fn is_exclusive(draft: &Draft<'_>, task: &Task) -> bool {
    let Some(service) = draft.service(&task.service) else {
        return false;
    };
    mounted(task).iter().any(|mount| {
        let volume = draft.volume(&mount.name);
        let access = access_of(&service.spec, volume, mount);
        let is_strict =
            policy_for(draft, service, mount, None).is_some_and(VolumePolicy::is_strict);
        let is_with_data = volume.is_some_and(|it| {
            it.data != VolumeData::Shared
                && (it.node == task.node || it.other_copy(&task.node).is_some())
        });
        let follows =
            !service.spec.mode.is_per_node() && policy_of(draft, service) != VolumePolicy::Cache;
        !matches!(access, VolumeAccess::ReadOnly | VolumeAccess::Shared)
            && (is_strict || (is_with_data && follows))
    })
}
