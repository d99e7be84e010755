//! Where the volumes of a task let it run.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::cmp::Reverse;

use swarm_model::{
    id::NodeId,
    labels::{node_wait, volume::POLICY},
    store::Draft,
    time::Timestamp,
    types::{
        Availability, Condition, ConditionKind, MovePhase, Node, NodeState, Task, Volume,
        VolumeAccess, VolumeData, VolumePolicy, VolumeUser,
    },
    volumes::{
        followed, image_volume, live_tasks, mounted, policy_for, policy_of, prototype, user_of,
    },
};

use super::{
    auto, hostname, is_up,
    local_data::{self, holding_data, immovable_data},
    recheck, search, shared_storage,
    writers::{self, has_instance, holder, wanted},
};

/// A node that has data of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    /// The data, as messages name it.
    pub(crate) data: String,
    /// The node. It is active if the data is a reason to ignore its availability.
    pub(crate) node: Node,
    /// Whether the task waits if the node cannot take it.
    pub(crate) is_required: bool,
    /// Whether the policy `auto` is the reason for that. The data then leaves a node without room.
    pub(crate) is_held: bool,
    /// Whether a node that keeps rejecting the task is given up.
    pub(crate) is_tentative: bool,
    /// Whether the task waits for room there: a service that wakes would have run there all along.
    pub(crate) waits_for_room: bool,
    /// Whether a start-first task goes elsewhere rather than have its predecessor stopped for room.
    pub(crate) spares_predecessor: bool,
    /// Until when the task waits for the node, which is down or shuts down.
    pub(crate) awaited_until: Option<Timestamp>,
}

impl Place {
    /// A node that the task prefers, unless that keeps rejecting it.
    const fn preferred(data: String, node: Node) -> Self {
        Self {
            data,
            node,
            is_required: false,
            is_held: false,
            is_tentative: true,
            waits_for_room: false,
            spares_predecessor: false,
            awaited_until: None,
        }
    }

    /// Keeps a service that sleeps with its data, on a node that has become full or is paused.
    fn kept_if(mut self, is_kept: bool) -> Self {
        self.waits_for_room = is_kept;
        if is_kept && self.node.spec.availability == Availability::Pause {
            self.node.spec.availability = Availability::Active;
        }
        self
    }
}

/// A recorded volume that a task follows.
pub(super) struct Followed<'d> {
    pub(super) volume: &'d Volume,
    user: VolumeUser,
    /// The home, or the node of the service's own copy.
    pub(super) node: &'d NodeId,
    pub(super) is_required: bool,
    /// Whether the policy `auto` is the reason for that.
    is_held: bool,
    /// Whether the copy draws another instance of the service.
    pub(super) is_taken: bool,
}

impl Followed<'_> {
    /// Whether the copy is the one that the task's service has written.
    fn is_own(&self) -> bool {
        !self.is_taken && (!self.user.is_newcomer || *self.node != self.volume.node)
    }

    /// Requires the copy, if the policy `auto` says so.
    fn hold(&mut self, draft: &Draft<'_>) {
        self.is_held = auto::holds(draft, self.volume, &self.user);
        self.is_required |= self.is_held;
    }
}

/// The task's volumes, beginning with the one that decides its node.
pub(super) fn ranked<'d>(draft: &'d Draft<'_>, task: &Task) -> Vec<Followed<'d>> {
    let all = followed(draft, task)
        .into_iter()
        .filter_map(|(mount, policy)| {
            let (volume, service) = (draft.volume(&mount.name)?, draft.service(&task.service)?);
            let user = user_of((&service.spec, task), draft.cluster(), volume, &mount);
            let (node, is_taken) = (
                volume.node_of(&user.service),
                holder(draft, volume, &user).is_some(),
            );
            let moves = volume.moving.is_some() && *node == volume.node && !is_taken;
            let mut followed = Followed {
                volume,
                user,
                node,
                is_required: policy.requires_home() || moves,
                is_held: false,
                is_taken,
            };
            if followed.is_own() {
                followed.hold(draft);
            }
            Some(followed)
        });
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|it| {
        let has_data = it.volume.data != VolumeData::Expected && draft.node(it.node).is_some();
        let writes = it.user.access != VolumeAccess::ReadOnly;
        Reverse((
            it.is_required,
            has_data,
            writes,
            it.is_own(),
            it.volume.adopted_at,
        ))
    });

    // A task that is new to a volume waits for it too, unless another one takes it elsewhere.
    let deciding = all.iter().find(|one| !one.is_taken).map(|one| one.node);
    for one in all.iter_mut().filter(|one| Some(one.node) == deciding) {
        if !one.is_taken && !one.is_own() && !auto::is_kept_apart(draft, task, one.volume) {
            one.hold(draft);
        }
    }
    all
}

/// The volumes whose homes the policy `auto` requires for a task.
pub(crate) fn required_homes<'d>(draft: &'d Draft<'_>, task: &Task) -> Vec<&'d Volume> {
    let held = ranked(draft, task).into_iter();
    let held = held.filter(|one| one.is_held && *one.node == one.volume.node);
    held.map(|one| one.volume).collect()
}

/// Whether [`places`] has anything to say about the task.
pub(crate) fn has_places(draft: &Draft<'_>, task: &Task) -> bool {
    !followed(draft, task).is_empty()
        || holding_data(draft, task).is_some()
        || local_data::preferred_node(draft, task).is_some()
        || replica_copy(draft, task).is_some()
        || shared_storage::wait(draft, task).is_some()
}

/// Where the task's data wants it, the best node first, or why it waits. If no node can take it and
/// none is required, it is placed like any other task.
pub(crate) fn places(draft: &Draft<'_>, task: &Task) -> Result<Vec<Place>, Condition> {
    if let Some(wait) = shared_storage::wait(draft, task) {
        return Err(wait);
    }
    let all = ranked(draft, task);
    let unavailable = |text: String| Condition::new(ConditionKind::VolumeUnavailable, text);
    check_volumes(draft, task, &all).map_err(unavailable)?;
    if let Some(wait) = (all.iter()).find_map(|it| writers::wait(draft, task, it.volume, &it.user))
    {
        return Err(wait);
    }
    let sleeps = (draft.service(&task.service)).is_some_and(|it| it.sleep.is_some());
    let mut places = Vec::new();
    for one in all.iter().filter(|it| !it.is_taken) {
        let is_free = |node: &NodeId| {
            let has_rival = |it: &Followed<'_>| {
                if it.node == node {
                    it.is_taken
                } else {
                    has_instance(draft, task, it.volume, node)
                }
            };
            (node == one.node && (one.is_own() || one.is_required)) || !all.iter().any(has_rival)
        };
        // A task whose copy cannot take it joins the services that have left that copy before it.
        let sharers = one.volume.users.iter().filter(|it| {
            it.service != one.user.service && one.volume.node_of(&it.service) == one.node
        });
        let tasks = sharers.flat_map(|it| wanted(draft, it));
        let tasks =
            tasks.filter(|it| !it.missing_data().is_empty() && !it.status.state.is_terminal());
        let others = one.volume.other_copies.iter().rev().map(|it| &it.node);
        let others = tasks
            .map(|it| &it.node)
            .chain(others)
            .filter(|_| !one.is_required);
        let nodes = [one.node, &one.volume.node].into_iter().chain(others);
        let nodes = nodes
            .filter(|it| is_free(it))
            .filter_map(|it| draft.node(it));
        places.extend(nodes.map(|it| {
            let is_own = one.is_own() && it.id == *one.node;
            let place = Place {
                is_held: one.is_held,
                ..place(draft, task, one.volume, it, one.is_required)
            };
            place.kept_if(sleeps && is_own && one.volume.data == VolumeData::Present)
        }));
    }
    if places.is_empty() {
        places.extend(place_of_local_data(draft, task).map_err(unavailable)?);
        let copy = replica_copy(draft, task);
        let liked = copy.or_else(|| neighbour(draft, task));
        let liked = liked.map(|(volume, node)| Place {
            // A sick node rejects every task, and keeps those whose data it has.
            is_tentative: copy.is_none() || !node.is_sick(),
            ..Place::preferred(format!("volume {}", volume.name), node.clone())
        });
        places.extend(liked.map(|it| it.kept_if(sleeps && copy.is_some())));
        places.extend(preference_of_local_data(draft, task));
    }
    Ok(places)
}

/// The unplaced tasks that have written a copy on `node` which this one only reads or is new to. They
/// get the node's room first.
pub(crate) fn returning<'d>(draft: &'d Draft<'_>, task: &Task, node: &NodeId) -> Vec<&'d Task> {
    let mut found = BTreeMap::new();
    for one in ranked(draft, task)
        .iter()
        .filter(|it| it.volume.node == *node && !it.is_own())
    {
        for user in one.volume.residents() {
            let tasks =
                wanted(draft, user).filter(|it| it.node.is_empty() && Some(it.slot) == user.slot);
            found.extend(tasks.map(|it| (&it.id, it)));
        }
    }
    found.into_values().collect()
}

/// Fails with the reason if the task can have one of its volumes on no node now.
fn check_volumes(draft: &Draft<'_>, task: &Task, all: &[Followed<'_>]) -> Result<(), String> {
    for (mount, policy) in followed(draft, task) {
        let is_held = all
            .iter()
            .any(|one| one.is_held && one.volume.name == mount.name);
        if let Some(reason) = obstacle(draft, task, draft.volume(&mount.name), policy, is_held) {
            return Err(format!("volume {} {reason}", mount.name));
        }
    }
    // The policy of a shared volume must not take the task from one that it has written.
    let has_label = all.iter().any(|one| one.is_required && !one.is_held);
    let holds = |it: &&Followed<'_>| {
        let is_written = has_label && it.is_own() && it.volume.data == VolumeData::Present;
        !it.node.is_empty() && (it.is_required || (is_written && is_up(draft, it.node)))
    };
    let mut holding = all.iter().filter(holds);
    if let Some(first) = holding.next().filter(|it| it.is_required)
        && let Some(other) = holding.find(|it| it.node != first.node)
    {
        return Err(format!(
            "volume {} is on {}, and volume {} on {}: `volume move` brings them together",
            first.volume.name,
            first.volume.hostname,
            other.volume.name,
            hostname(draft, other.node)
        ));
    }
    Ok(())
}

/// The node on which a further replica has last written, unless that copy draws another instance.
fn replica_copy<'d>(draft: &'d Draft<'_>, task: &Task) -> Option<(&'d Volume, &'d Node)> {
    mounted(task).iter().find_map(|mount| {
        let volume = draft.volume(&mount.name)?;
        let user = volume.user(&task.service_annotations.name)?;
        let node = &user.replicas.iter().find(|it| it.slot == task.slot)?.node;
        policy_for(draft, draft.service(&task.service)?, mount, None)?;
        let mut instances = volume
            .users
            .iter()
            .filter(|it| it.is_active && it.is_instance_of(user));
        let is_free = instances.all(|it| volume.node_of(&it.service) != node);
        is_free.then_some((volume, draft.node(node)?))
    })
}

/// The home of a volume that another service, such as a nightly backup, mounts together with a new one.
fn neighbour<'d>(draft: &'d Draft<'_>, task: &Task) -> Option<(&'d Volume, &'d Node)> {
    let names = |it: &Task| -> Vec<String> {
        let mounts = followed(draft, it).into_iter();
        mounts.map(|it| it.0.name).collect()
    };
    let home = |name: &String| {
        draft
            .volume(name)
            .and_then(|it| Some((it, draft.node(&it.node)?)))
    };
    let own = Some(names(task)).filter(|it| it.iter().all(|name| home(name).is_none()))?;
    let others = draft.services().filter(|it| it.id != task.service);
    let others = others.filter(|it| it.spec.task.container.mounts.len() > 1);
    let groups = others.map(|it| names(&prototype(it, 1)));
    let groups = groups.filter(|it| it.iter().any(|name| own.contains(name)));
    groups.flatten().find_map(|name| home(&name))
}

fn place(draft: &Draft<'_>, task: &Task, volume: &Volume, node: &Node, is_required: bool) -> Place {
    let is_new = node.id == volume.node && volume.data == VolumeData::Expected;
    let is_back = volume.aborted > volume.arrived;
    let mut place = Place {
        is_required,
        is_tentative: is_new && live_tasks(draft, &node.id, &volume.name).next().is_none(),
        awaited_until: awaited_until(draft, task, volume, node).filter(|_| !is_required),
        ..Place::preferred(format!("volume {}", volume.name), node.clone())
    };
    let ignores_pause = is_required || is_back || place.awaited_until.is_some();
    if starts_despite_drain(draft, task, &node.id)
        || (node.spec.availability == Availability::Pause && ignores_pause)
    {
        place.node.spec.availability = Availability::Active;
    }
    place
}

/// The end of the wait for a node that is away. A volume that no service writes to has no wait.
fn awaited_until(
    draft: &Draft<'_>,
    task: &Task,
    volume: &Volume,
    node: &Node,
) -> Option<Timestamp> {
    let service = draft.service(&task.service)?;
    let writers = || volume.users.iter().filter(|user| user.writes());
    // A reader does not leave before its writer.
    let waits_long = policy_of(draft, service) != VolumePolicy::Auto
        || writers().any(|user| user.is_deployed && user.policy == VolumePolicy::Prefer);
    let default = if waits_long {
        node_wait::AT_HOME
    } else {
        node_wait::BEFORE_FAILOVER
    };

    let label = node_wait::wait(&service.spec.annotations.labels).unwrap_or_default();
    let wait = label.or_else(|| writers().next().map(|_| default))?;
    let since = match node.status.state {
        // The 15 s that a stopped agent has had count against the wait of a failover.
        NodeState::Down if label.is_none() && !waits_long => node.absent_since(),
        NodeState::Down => node.status.since,
        _ if node.is_shutting_down() => draft.now(),
        NodeState::Unknown | NodeState::Ready | NodeState::Disconnected => return None,
    };
    let until = since + wait;
    (until > draft.now() && node_wait::is_home(node, wait, draft.now())).then_some(until)
}

/// The node that a label requires for data that cannot move.
fn place_of_local_data(draft: &Draft<'_>, task: &Task) -> Result<Option<Place>, String> {
    let Some((data, id)) = holding_data(draft, task).zip(local_data::last_node(draft, task)) else {
        return Ok(None);
    };
    let Some(mut node) = draft.node(id).filter(|it| !it.is_replaced()).cloned() else {
        return Err(format!(
            "{data} was on a node that has left the swarm: set the label {POLICY}=none until the task has started elsewhere"
        ));
    };

    if starts_despite_drain(draft, task, id) || node.spec.availability == Availability::Pause {
        node.spec.availability = Availability::Active;
    }
    Ok(Some(Place {
        is_required: true,
        is_tentative: false,
        ..Place::preferred(data, node)
    }))
}

/// The node that `auto` prefers for such data. The task does not wait for it, because the directory
/// may be the same on all nodes.
fn preference_of_local_data(draft: &Draft<'_>, task: &Task) -> Option<Place> {
    let (data, node) = local_data::preferred_node(draft, task)?;
    let mut place = Place {
        is_tentative: !node.is_sick(),
        spares_predecessor: true,
        ..Place::preferred(data, node.clone())
    };

    if node.spec.availability == Availability::Pause && local_data::is_single(draft, task) {
        place.node.spec.availability = Availability::Active;
    }
    Some(place)
}

/// Why no task can have the volume now.
fn obstacle(
    draft: &Draft<'_>,
    task: &Task,
    volume: Option<&Volume>,
    policy: VolumePolicy,
    is_held: bool,
) -> Option<String> {
    const SEARCHING: &str = "is being searched for on the nodes";
    let searches_first = policy.searches_first();
    let Some(volume) = volume else {
        return searches_first.then(|| SEARCHING.into());
    };
    let (name, home) = (&volume.name, &volume.hostname);
    if let Some(reason) = recheck::obstacle(draft, volume) {
        return Some(reason);
    }
    if let Some(own) = volume.own_copy(&task.service_annotations.name) {
        let own = hostname(draft, own);
        return policy.requires_home().then(|| format!(
            "is on {home}, and this service has its own copy on {own}: choose one with `volume adopt {name} NODE`"
        ));
    }
    if let Some(moving) = volume.moving.as_ref() {
        let target = hostname(draft, &moving.target);
        return (moving.phase >= MovePhase::Stopping).then(|| format!("is moving to {target}"));
    }
    if let Some(node) = draft.node(&volume.node) {
        return match volume.data {
            _ if node.is_replaced() => Some(SEARCHING.into()),
            VolumeData::Missing if volume.is_outdated && !volume.waits_for_home() => None,
            VolumeData::Missing => Some(volume.message.clone()),
            VolumeData::Expected
            | VolumeData::Chosen
            | VolumeData::Empty
            | VolumeData::Arriving
            | VolumeData::Present
            | VolumeData::Shared => None,
        };
    }
    let copies = search::copies(draft, volume);
    let is_open = !volume.node.is_empty()
        || search::is_older(volume, task.meta.created_at)
        || copies.len() == 1
        || !search::is_complete(draft, volume);
    if is_open {
        (searches_first || volume.is_lost() || !volume.node.is_empty()).then(|| SEARCHING.into())
    } else if !policy.requires_home() && !is_held {
        None
    } else if volume.is_lost() {
        Some(format!(
            "was on {home}, which has left the swarm: let that machine join again, or use `volume adopt {name} NODE`, with --empty to begin without the data"
        ))
    } else if copies.is_empty() {
        let node = search::unreachable(draft, volume, task)?;
        Some(format!(
            "may be on {}, which is down: bring it back or remove it, or begin anew with `volume adopt --empty {name} NODE`",
            hostname(draft, node)
        ))
    } else {
        let nodes: Vec<String> = copies.iter().map(|id| hostname(draft, id)).collect();
        let nodes = nodes.join(", ");
        Some(format!(
            "exists on {nodes}: choose a copy with `volume adopt {name} NODE`"
        ))
    }
}

/// Whether the task is from before the adoption that has chosen the volume's home.
pub(super) fn is_displaced(task: &Task, volume: &Volume) -> bool {
    task.meta.older_spec.unwrap_or_default().0 < volume.adopted_at
}

/// Whether a task runs on although its node is drained, or no longer meets its constraints.
pub(super) fn stays(draft: &Draft<'_>, task: &Task) -> bool {
    let mut mounts = followed(draft, task).into_iter();
    let awaits_move = mounts.any(|(mount, _)| {
        let here = draft
            .volume(&mount.name)
            .filter(|volume| volume.node == task.node);
        here.is_some_and(|volume| auto::awaits_move(draft, task, volume))
    });
    (awaits_move && is_up(draft, &task.node)) || starts_despite_drain(draft, task, &task.node)
}

/// Whether the task's data moves away from the node, or under a label would if it could. The volume
/// of an image ends with its task, so that stays under `keep` too.
fn starts_despite_drain(draft: &Draft<'_>, task: &Task, node: &NodeId) -> bool {
    let followed = followed(draft, task);
    let here = followed.iter().filter_map(|(mount, policy)| {
        let volume = draft.volume(&mount.name).filter(|it| it.node == *node)?;
        Some((*policy, volume.moving.is_some()))
    });
    let (policies, moving): (Vec<VolumePolicy>, Vec<bool>) = here.unzip();
    let own = draft
        .service(&task.service)
        .map(|service| policy_of(draft, service));
    let is_held = immovable_data(draft, task).is_some()
        && (own == Some(VolumePolicy::Move) || image_volume(task).is_some());
    is_up(draft, node)
        && (is_held || moving.contains(&true) || policies.iter().max() == Some(&VolumePolicy::Move))
}
