//! A copy draws one instance of a writing service. The agent also waits for containers that the
//! managers have given up.

use alloc::{collections::BTreeSet, format, string::String};

use swarm_model::{
    id::NodeId,
    labels::volume::{WRITERS, has_many_writers},
    store::Draft,
    types::{Condition, ConditionKind, Task, Volume, VolumeAccess, VolumePolicy, VolumeUser},
    volumes::{Mounted, is_stateless, kind_of_task, live_tasks, mounted, policy_for, policy_of},
};

use super::{auto, local_data::is_single};

/// The tasks on a node that write to a volume and have not ended.
pub(super) fn writers_on<'d>(
    draft: &'d Draft<'_>,
    node: &'d NodeId,
    name: &'d str,
) -> impl Iterator<Item = &'d Task> {
    live_tasks(draft, node, name).filter(move |task| writes(task, name))
}

pub(super) fn writes(task: &Task, name: &str) -> bool {
    (mounted(task).iter()).any(|it| it.name == name && it.is_writable)
}

/// Whether the task is about to get its stop signal, or has got it.
pub(super) fn is_stopping(draft: &Draft<'_>, task: &Task) -> bool {
    !task.is_wanted() || task.draining || draft.service(&task.service).is_none()
}

/// The tasks that a user of a volume wants with it.
pub(super) fn wanted<'d>(
    draft: &'d Draft<'_>,
    user: &VolumeUser,
) -> impl Iterator<Item = &'d Task> {
    let service = draft
        .service_by_name(&user.service)
        .filter(|_| user.is_active);
    let tasks = service
        .into_iter()
        .flat_map(|it| draft.tasks_of_service(&it.id));
    tasks.filter(|it| it.is_wanted())
}

/// The service that the home draws in place of this one, also between two of its tasks.
pub(super) fn holder<'v>(
    draft: &Draft<'_>,
    volume: &'v Volume,
    user: &VolumeUser,
) -> Option<&'v VolumeUser> {
    let competes = user.program.is_some() && volume.own_copy(&user.service).is_none();
    let mut earlier = (volume.residents()).take_while(|it| competes && it.service != user.service);
    earlier.find(|it| it.excludes(user, volume.policy()) && wanted(draft, it).next().is_some())
}

/// Makes a service the instance that the home draws.
pub(super) fn seat(volume: &mut Volume, service: &str, slot: Option<u64>) {
    let Some(own) = volume
        .user(service)
        .filter(|it| it.program.is_some())
        .cloned()
    else {
        return;
    };
    let policy = volume.policy();
    for user in &mut volume.users {
        if user.service == service {
            (user.is_newcomer, user.slot) = (false, slot.or(user.slot));
        } else {
            user.is_newcomer |= user.excludes(&own, policy);
        }
    }
}

/// Whether another instance of the task's service writes on a node, and goes on doing so.
pub(super) fn has_instance(draft: &Draft<'_>, task: &Task, volume: &Volume, node: &NodeId) -> bool {
    let user = |it: &Task| volume.user(&it.service_annotations.name);
    writers_on(draft, node, &volume.name).any(|other| {
        (&other.service, other.slot) != (&task.service, task.slot)
            && !is_stopping(draft, other)
            && (user(task).zip(user(other))).is_some_and(|(a, b)| a.excludes(b, volume.policy()))
    })
}

/// The nodes of the other services that count as replicas of the task's.
pub(crate) fn instance_nodes(draft: &Draft<'_>, task: &Task) -> BTreeSet<NodeId> {
    let mut nodes = BTreeSet::new();
    for volume in mounted(task).iter().filter_map(|it| draft.volume(&it.name)) {
        let own = volume.user(&task.service_annotations.name);
        let others = volume.users.iter().filter(|it| {
            own.is_some_and(|own| own.service != it.service && own.excludes(it, volume.policy()))
        });
        nodes.extend(
            others
                .flat_map(|it| wanted(draft, it))
                .map(|it| it.node.clone()),
        );
    }
    nodes
}

/// The reason for which a task waits for another writer of its copy. The earlier tasks of its own
/// slot are left to the orchestrators, which stop them first.
pub(super) fn wait(
    draft: &Draft<'_>,
    task: &Task,
    volume: &Volume,
    user: &VolumeUser,
) -> Option<Condition> {
    let (name, node) = (&volume.name, volume.node_of(&user.service));
    let policy = volume.policy().max(user.policy);
    let one_writer = |other: &VolumeUser| {
        let remedy = if user.is_sole_writer || other.is_sole_writer {
            format!("the label {WRITERS}=one admits no other")
        } else if other.service == user.service {
            format!(
                "for files, set the label {WRITERS}=many; for a database, put the slot into the volume's name"
            )
        } else {
            String::from("it has the same image and command, so remove it after a rename")
        };
        let text = format!(
            "volume {name} has one writer, a task of {}: {remedy}",
            other.service
        );
        Condition::new(ConditionKind::VolumeHasWriter, text)
    };
    if let Some(other) = holder(draft, volume, user) {
        // Databases that constraints keep apart are members of a cluster, each with its own copy.
        let is_member = policy == VolumePolicy::Auto
            && !(user.is_sole_writer || other.is_sole_writer)
            && auto::is_kept_apart(draft, task, volume);
        return (user.waits_for(other, policy) && !is_member).then(|| one_writer(other));
    }
    let is_first = |it: &Task| it.slot != task.slot && Some(it.slot) == user.slot;
    if user.program.is_some() && user.waits_for(user, policy) && wanted(draft, user).any(is_first) {
        return Some(one_writer(user));
    }
    let others = writers_on(draft, node, name).filter(|_| super::is_up(draft, node));
    let mut others = others.filter(|it| (&it.service, it.slot) != (&task.service, task.slot));
    others.find_map(|other| {
        let service = &other.service_annotations.name;
        let in_use = || {
            let text = format!("volume {name} is in use until a task of {service} has stopped");
            Condition::new(ConditionKind::VolumeInUse, text)
        };
        if draft.service(&other.service).is_none() {
            return (!matches!(user.access, VolumeAccess::ReadOnly | VolumeAccess::Shared))
                .then(in_use);
        }
        let rival = volume
            .user(service)
            .filter(|it| it.excludes(user, policy))?;
        // An instance that the home has drawn either fails, or runs and is the holder then.
        let is_drawn = other.service != task.service && *node == volume.node && !rival.is_newcomer;
        let is_leaving = is_stopping(draft, other) || !rival.is_active || volume.moving.is_some();
        if user.waits_for(rival, policy) && !is_leaving {
            return Some(one_writer(rival));
        }
        (is_drawn || is_leaving).then(in_use)
    })
}

/// Whether the task must have ended before the next one of its slot starts.
pub(crate) fn is_exclusive(draft: &Draft<'_>, task: &Task) -> bool {
    let Some(service) = draft.service(&task.service) else {
        return false;
    };
    if has_many_writers(&service.spec.annotations.labels) == Some(true) {
        return false;
    }

    let follows = |mount: &Mounted| policy_for(draft, service, mount, None).is_some();
    let has_home = mounted(task)
        .iter()
        .any(|mount| mount.is_writable && follows(mount));
    let excludes_anywhere = match policy_of(draft, service) {
        VolumePolicy::Keep | VolumePolicy::Move => !service.spec.mode.is_per_node(),
        VolumePolicy::Auto => is_single(draft, task) && kind_of_task(task).is_database(),
        VolumePolicy::Cache | VolumePolicy::Prefer => false,
    };
    has_home || (excludes_anywhere && !is_stateless(&task.spec.container))
}
