//! Where the volumes of a task let it run.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    id::NodeId,
    labels::{node_wait, volume::POLICY},
    store::Draft,
    time::Timestamp,
    types::{
        Availability, MovePhase, Node, NodeState, Task, TaskState, Volume, VolumeAccess,
        VolumeData, VolumePolicy,
    },
    volumes::{Mounted, followed, image_volume, local_data, policy_of},
};

use super::{
    hostname, knows_homes, recheck, search,
    writers::{Rival, must_make_way, rival},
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
    /// Whether the node has not created the volume yet.
    pub(crate) is_tentative: bool,
    /// Until when the task waits for the node, which is down or shuts down.
    pub(crate) awaited_until: Option<Timestamp>,
}

/// Whether [`places`] has anything to say about the task.
pub(crate) fn has_places(draft: &Draft<'_>, task: &Task) -> bool {
    !followed(draft, task).is_empty() || holding_data(draft, task).is_some()
}

/// Where the task's data wants it, the best node first, or why it waits. If no node can take it and
/// none is required, it is placed like any other task.
pub(crate) fn places(draft: &Draft<'_>, task: &Task) -> Result<Vec<Place>, String> {
    let followed = followed(draft, task);
    let Some((volume, is_required)) = leading_volume(draft, task, &followed)? else {
        return Ok(Vec::from_iter(place_of_local_data(draft, task)?));
    };
    // A task whose home cannot take it returns to the copy that it has used instead.
    let others = volume.other_copies.iter().rev().filter(|_| !is_required);
    let nodes = [&volume.node]
        .into_iter()
        .chain(others.map(|copy| &copy.node));
    let mut places = Vec::new();
    for node in nodes.filter_map(|id| draft.node(id)) {
        let is_up = node.status.state != NodeState::Down;
        let rivals = followed
            .iter()
            .filter_map(|it| rival(draft, task, it, &node.id));
        match rivals.min_by_key(|it| *it != Rival::Repels) {
            Some(Rival::Repels) if is_up && !is_required => {}
            Some(Rival::Blocks(reason)) if is_up && places.is_empty() => return Err(reason),
            Some(Rival::Repels)
                if !is_required && awaited_until(draft, task, volume, node).is_none() => {}
            Some(_) | None => places.push(place(draft, task, volume, node, is_required)),
        }
    }
    Ok(places)
}

/// Orders the volumes of a task by their claim to decide its node.
type Rank = (bool, bool, bool, u64);

/// The volume that decides, and whether the task must run at its home.
fn leading_volume<'d>(
    draft: &'d Draft<'_>,
    task: &Task,
    followed: &[(Mounted, VolumePolicy)],
) -> Result<Option<(&'d Volume, bool)>, String> {
    let mut best: Option<(Rank, &Volume)> = None;
    for (mount, policy) in followed {
        let volume = draft.volume(&mount.name);
        if let Some(reason) = obstacle(draft, task, volume, *policy) {
            return Err(format!("volume {} {reason}", mount.name));
        }
        let has_home = |it: &Volume| draft.node(&it.node).is_some();
        let Some(volume) = volume.filter(|it| has_home(it) || !it.other_copies.is_empty()) else {
            continue;
        };
        let is_required = policy.is_strict() || volume.moving.is_some();
        let has_data = volume.data != VolumeData::Expected && has_home(volume);
        let rank = (is_required, has_data, mount.is_writable, volume.adopted_at);
        match best {
            Some(((true, ..), other)) if is_required && other.node != volume.node => {
                return Err(format!(
                    "volume {} is on {}, and volume {} on {}: `volume move` brings them together",
                    other.name, other.hostname, volume.name, volume.hostname
                ));
            }
            Some((other, _)) if other >= rank => {}
            Some(_) | None => best = Some((rank, volume)),
        }
    }
    Ok(best.map(|((is_required, ..), volume)| (volume, is_required)))
}

fn place(draft: &Draft<'_>, task: &Task, volume: &Volume, node: &Node, is_required: bool) -> Place {
    let is_home = node.id == volume.node;
    let is_back = volume.aborted > volume.arrived;
    let mut place = Place {
        data: format!("volume {}", volume.name),
        node: node.clone(),
        is_required,
        is_tentative: is_home && volume.data == VolumeData::Expected && knows_homes(node),
        awaited_until: awaited_until(draft, task, volume, node).filter(|_| !is_required),
    };
    let ignores_pause = is_required || is_back || place.awaited_until.is_some();
    if stays(draft, task, &node.id)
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
    let labels = &draft.service(&task.service)?.spec.annotations.labels;
    let is_written = volume
        .users
        .iter()
        .any(|it| it.access != VolumeAccess::ReadOnly);
    let label = node_wait::wait(labels).unwrap_or_default();
    let wait = label.or_else(|| is_written.then_some(node_wait::AT_HOME))?;
    let since = match node.status.state {
        NodeState::Down => node.status.since,
        _ if node.is_shutting_down() => draft.now(),
        NodeState::Unknown | NodeState::Ready | NodeState::Disconnected => return None,
    };
    (!wait.is_zero() && node_wait::is_home(node, wait, draft.now())).then(|| since + wait)
}

/// The first data of a task that holds it on the node where its slot has run.
fn holding_data(draft: &Draft<'_>, task: &Task) -> Option<String> {
    let data = local_data(&task.spec.container).next()?;
    let service = draft
        .service(&task.service)
        .filter(|it| !it.spec.mode.is_per_node())?;
    policy_of(draft, service).is_strict().then_some(data)
}

/// The data of a task that its policy would have to take along, and cannot.
pub(crate) fn immovable_data(draft: &Draft<'_>, task: &Task) -> Option<String> {
    let of_image = || {
        let (volume, service) = (image_volume(task)?, draft.service(&task.service)?);
        (!service.spec.mode.is_per_node() && policy_of(draft, service).is_strict())
            .then_some(volume)
    };
    holding_data(draft, task).or_else(of_image)
}

fn place_of_local_data(draft: &Draft<'_>, task: &Task) -> Result<Option<Place>, String> {
    let id = draft
        .service(&task.service)
        .and_then(|it| it.slot_nodes.get(&task.slot));
    let Some((data, id)) = holding_data(draft, task).zip(id) else {
        return Ok(None);
    };
    let Some(mut node) = draft.node(id).filter(|it| !it.is_replaced()).cloned() else {
        return Err(format!(
            "{data} was on a node that has left the swarm: set the label {POLICY}=none until the task has started elsewhere"
        ));
    };
    if stays(draft, task, id) || node.spec.availability == Availability::Pause {
        node.spec.availability = Availability::Active;
    }
    Ok(Some(Place {
        data,
        node,
        is_required: true,
        is_tentative: false,
        awaited_until: None,
    }))
}

/// Why no task can have the volume now.
fn obstacle(
    draft: &Draft<'_>,
    task: &Task,
    volume: Option<&Volume>,
    policy: VolumePolicy,
) -> Option<String> {
    const SEARCHING: &str = "is being searched for on the nodes";
    let is_strict = policy.is_strict();
    let Some(volume) = volume else {
        return is_strict.then(|| SEARCHING.into());
    };
    let (name, home) = (&volume.name, &volume.hostname);
    if let Some(reason) = recheck::obstacle(draft, volume) {
        return Some(reason);
    }
    if let Some(moving) = volume.moving.as_ref() {
        let target = hostname(draft, &moving.target);
        return (moving.phase >= MovePhase::Stopping).then(|| format!("is moving to {target}"));
    }
    if let Some(node) = draft.node(&volume.node) {
        return match volume.data {
            _ if node.is_replaced() => Some(SEARCHING.into()),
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
        (is_strict || volume.is_lost() || !volume.node.is_empty()).then(|| SEARCHING.into())
    } else if !is_strict {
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

/// What its volumes say about a task that has a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    /// Nothing.
    Free,
    /// It stays through a drain or a changed constraint, until its data has been copied.
    Stays,
    /// It must stop: its data is elsewhere, about to be sealed, or an earlier writer's.
    Evicted,
}

/// See [`Hold`].
pub(crate) fn hold(draft: &Draft<'_>, task: &Task) -> Hold {
    if task.spec.container.mounts.is_empty() && image_volume(task).is_none() {
        return Hold::Free;
    }
    let is_evicted = followed(draft, task).iter().any(|(mount, policy)| {
        let Some(volume) = draft.volume(&mount.name).filter(|it| !it.node.is_empty()) else {
            return false;
        };
        if volume.node == task.node {
            let is_leaving = volume.phase() >= Some(MovePhase::Stopping);
            return (is_leaving || must_make_way(draft, task, volume))
                && task.status.state >= TaskState::Assigned;
        }
        // A new label stops nothing that runs.
        (policy.is_strict() && task.status.state < TaskState::Starting)
            || is_displaced(task, volume)
            || draft.node(&task.node).is_some_and(Node::is_replaced)
    });
    // A task that is bound to a node before the scheduler sees it.
    let is_misplaced = task.status.state < TaskState::Assigned
        && matches!(home_of(draft, task), Home::At(home) if home != task.node);
    if is_evicted || is_misplaced {
        Hold::Evicted
    } else if stays(draft, task, &task.node) {
        Hold::Stays
    } else {
        Hold::Free
    }
}

/// Whether the task is from before the adoption that has chosen the volume's home.
pub(super) fn is_displaced(task: &Task, volume: &Volume) -> bool {
    task.meta.older_spec.unwrap_or_default().0 < volume.adopted_at
}

/// Whether the task's data moves away from the node, or would if it could. The volume of an image
/// ends with its task, so that stays under `keep` too.
fn stays(draft: &Draft<'_>, task: &Task, node: &NodeId) -> bool {
    let followed = followed(draft, task);
    let here = followed.iter().filter_map(|(mount, policy)| {
        let volume = draft.volume(&mount.name).filter(|it| it.node == *node)?;
        Some((*policy, volume.moving.is_some()))
    });
    let (policies, moving): (Vec<VolumePolicy>, Vec<bool>) = here.unzip();
    let is_up = (draft.node(node)).is_some_and(|it| it.status.state != NodeState::Down);
    let own = draft
        .service(&task.service)
        .map(|service| policy_of(draft, service));
    let is_held = immovable_data(draft, task).is_some()
        && (own == Some(VolumePolicy::Move) || image_volume(task).is_some());
    is_up
        && (is_held || moving.contains(&true) || policies.iter().max() == Some(&VolumePolicy::Move))
}

/// Where the data of a slot is that waits for its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Home {
    /// None of its volumes has a home.
    Unknown,
    /// On this node.
    At(NodeId),
    /// The scheduler keeps its tasks with their data in any case.
    Enforced,
}

/// See [`Home`].
pub(crate) fn home_of(draft: &Draft<'_>, task: &Task) -> Home {
    if holding_data(draft, task).is_some() {
        return Home::Enforced;
    }
    let mut home = None;
    for (mount, policy) in followed(draft, task) {
        let volume = draft.volume(&mount.name);
        if policy.is_strict() || volume.is_some_and(|volume| volume.moving.is_some()) {
            return Home::Enforced;
        }
        let has_data = |it: &&Volume| it.data != VolumeData::Expected && !it.node.is_empty();
        home = home.or_else(|| volume.filter(has_data));
    }
    home.map_or(Home::Unknown, |volume| Home::At(volume.node.clone()))
}

/// Whether the task is at the home of each volume that it follows.
pub(crate) fn is_at_home(draft: &Draft<'_>, task: &Task) -> bool {
    let is_here = |name: &str| draft.volume(name).is_none_or(|it| it.node == task.node);
    followed(draft, task)
        .iter()
        .all(|(mount, _)| is_here(&mount.name))
}
