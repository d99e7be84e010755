//! The default policy `auto`: which tasks it holds at which copy. [`Protection`] says which volumes
//! it covers, `moves` takes those along, and `standby` copies the small ones.

use core::time::Duration;

use swarm_model::{
    constraint::Constraint,
    labels::node_wait,
    store::Draft,
    types::{
        Availability, MoveRetry, Node, NodeState, Protection, Task, TaskSpec, Volume, VolumeData,
        VolumePolicy, VolumeUser,
    },
};

/// The aborted moves after which a task no longer stays on a drained node.
const MAX_ABORTS: u32 = 3;

/// Whether a node meets the constraints of a task.
pub(crate) fn meets_constraints(spec: &TaskSpec, node: &Node) -> bool {
    let constraints = Constraint::parse_all(&spec.placement.constraints);
    constraints
        .iter()
        .all(|constraint| constraint.matches(node))
}

/// The wait for a lost node that a service's label `swarm.node.wait` sets.
pub(crate) fn labelled_wait(draft: &Draft<'_>, user: &VolumeUser) -> Option<Duration> {
    let service = draft.service_by_name(&user.service)?;
    node_wait::wait(&service.spec.annotations.labels).ok()?
}

/// Whether the tasks of a service run only with the copy that they follow.
pub(super) fn holds(draft: &Draft<'_>, volume: &Volume, user: &VolumeUser) -> bool {
    let is_covered = user.policy == VolumePolicy::Auto && !user.has_replicas;
    if !is_covered || volume.data == VolumeData::Expected {
        return false;
    }

    let node = draft.node(volume.node_of(&user.service));
    let is_away = node.is_none_or(|node| {
        // Redis serves on with its data while only the agent is away.
        let runs_on = node.runs_unattended() && user.is_database() && !volume.waits_for_home();
        (node.status.state == NodeState::Down && !runs_on)
            || node.is_shutting_down()
            || node.is_replaced()
    });
    let has_own_copy = volume.own_copy(&user.service).is_some();

    match volume.protection() {
        Protection::Absent => false,
        Protection::Movable => {
            let can_move = !volume.is_outdated && volume.retry == MoveRetry::default();
            !is_away && !has_own_copy && can_move
        }
        Protection::Awaited if is_away && labelled_wait(draft, user).is_some() => false,
        Protection::Awaited => !has_own_copy || !is_further_instance(volume, user),
    }
}

/// Whether a service counts as a replica of another. The members of a database's cluster do not.
fn is_further_instance(volume: &Volume, user: &VolumeUser) -> bool {
    let mut others = volume.users.iter().filter(|other| other.is_deployed);
    !user.is_database()
        && others.any(|other| other.service != user.service && other.is_instance_of(user))
}

/// Whether a task that is new to a volume gets a copy of its own, as in Docker: its constraints
/// exclude the home, and another service has its data there.
pub(super) fn is_kept_apart(draft: &Draft<'_>, task: &Task, volume: &Volume) -> bool {
    let mut residents = volume.residents().filter(|user| user.is_deployed);
    let home = draft.node(&volume.node);

    home.is_some_and(|home| !meets_constraints(&task.spec, home))
        && residents.any(|user| user.service != task.service_annotations.name)
}

/// Whether a task that has to leave the volume's home runs on there, because the leader is about to
/// move the data. It stops, as in Docker, if that has no target or keeps failing.
pub(super) fn awaits_move(draft: &Draft<'_>, task: &Task, volume: &Volume) -> bool {
    let (Some(home), Some(service)) = (draft.node(&volume.node), draft.service(&task.service))
    else {
        return false;
    };
    let must_leave = home.spec.availability == Availability::Drain
        || !meets_constraints(&service.serving_spec().task, home);

    let retry = &volume.retry;
    let may_move = !retry.is_blocked && !retry.is_cancelled && retry.failures < MAX_ABORTS;
    must_leave
        && may_move
        && volume.data == VolumeData::Present
        && volume.protection() != Protection::Absent
}
