//! Where the volumes of a task let it run.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    id::{NodeId, Random},
    store::Draft,
    types::{
        Availability, MovePhase, Node, NodeState, Task, TaskState, Volume, VolumeData, VolumePolicy,
    },
    volumes::followed,
};

use super::{
    hostname, knows_homes, search,
    users::{add_user, is_owner},
    with_new_home,
};

/// Where a task without a node is to go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Its volumes do not matter, or have no home yet.
    Anywhere,
    /// To the home of a volume.
    Home {
        volume: String,
        /// The home. It is active if the volume is a reason to ignore its availability.
        node: alloc::boxed::Box<Node>,
        /// Whether the task waits if the home cannot take it.
        is_required: bool,
        /// Whether the home has not created the volume yet.
        is_tentative: bool,
    },
    /// Nowhere for now, for this reason.
    Wait(String),
}

/// Where the task's volumes want it.
pub(crate) fn wanted(draft: &Draft<'_>, task: &Task) -> Wanted {
    let mut best: Option<((bool, bool), &Volume, &Node)> = None;
    for (mount, policy) in followed(draft, task) {
        let volume = draft.volume(&mount.name);
        if let Some(reason) = obstacle(draft, task, volume, policy) {
            return Wanted::Wait(format!("volume {} {reason}", mount.name));
        }
        let Some((volume, node)) = volume.and_then(|it| Some((it, draft.node(&it.node)?))) else {
            continue;
        };
        let is_required = policy.is_strict() || volume.moving.is_some();
        let rank = (is_required, volume.data != VolumeData::Expected);
        match best {
            Some(((true, _), other, _)) if is_required && other.node != volume.node => {
                return Wanted::Wait(format!(
                    "volume {} is on {}, and volume {} on {}: `volume move` brings them together",
                    other.name, other.hostname, volume.name, volume.hostname
                ));
            }
            Some((other, ..)) if other >= rank => {}
            Some(_) | None => best = Some((rank, volume, node)),
        }
    }
    let Some(((is_required, has_data), volume, node)) = best else {
        return Wanted::Anywhere;
    };
    let mut node = alloc::boxed::Box::new(node.clone());
    let is_back = volume.aborted > volume.arrived;
    if stays(draft, task, &node.id)
        || (node.spec.availability == Availability::Pause && (is_required || is_back))
    {
        node.spec.availability = Availability::Active;
    }
    Wanted::Home {
        volume: volume.name.clone(),
        is_tentative: !has_data && knows_homes(&node),
        node,
        is_required,
    }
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

/// Records the homes of a task that has got its node, and notes in it what it runs without.
pub(crate) fn note_placed(draft: &mut Draft<'_>, task: &mut Task, rng: &mut dyn Random) {
    let mut warnings = Vec::new();
    for (mount, policy) in followed(draft, task) {
        let stored = draft.volume(&mount.name).cloned();
        let mut volume = stored.unwrap_or_else(|| Volume {
            name: mount.name.clone(),
            ..Volume::default()
        });
        let Some(service) = draft.service(&task.service) else {
            continue;
        };
        if volume.node == task.node {
            continue;
        }
        let home = draft.node(&volume.node);
        let is_ready = home.is_some_and(|it| it.accepts_tasks() && knows_homes(it));
        let had_data =
            !volume.hostname.is_empty() && (volume.data != VolumeData::Expected || !is_ready);
        let (name, left) = (&mount.name, volume.hostname.clone());
        if !is_ready || policy.is_strict() || is_owner(draft, &volume, service) {
            volume = with_new_home(draft, volume, &task.node, rng);
        }
        add_user(draft, &mut volume, service);
        if had_data {
            warnings.push(format!(
                "started without the data of volume {name}, which is on {left}"
            ));
            let (task, node) = (task.name(), hostname(draft, &task.node));
            volume.message =
                format!("{task} started on {node} without the data, which is on {left}");
        }
        draft.put_volume(volume);
    }
    task.volume_warning = warnings.join("; ");
}

/// What its volumes say about a task that has a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    /// Nothing.
    Free,
    /// It stays through a drain or a changed constraint, until its data has been copied.
    Stays,
    /// It must stop: its data is elsewhere, or about to be sealed.
    Evicted,
}

/// See [`Hold`].
pub(crate) fn hold(draft: &Draft<'_>, task: &Task) -> Hold {
    if task.spec.container.mounts.is_empty() {
        return Hold::Free;
    }
    let is_evicted = followed(draft, task).iter().any(|(mount, policy)| {
        let Some(volume) = draft.volume(&mount.name).filter(|it| !it.node.is_empty()) else {
            return false;
        };
        if volume.node == task.node {
            return volume.phase() >= Some(MovePhase::Stopping)
                && task.status.state >= TaskState::Assigned;
        }
        let created = task.meta.older_spec.unwrap_or_default().0;
        // A new label stops nothing that runs.
        (policy.is_strict() && task.status.state < TaskState::Starting)
            || created < volume.adopted_at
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

/// Whether the task's data moves away from the node, or will.
fn stays(draft: &Draft<'_>, task: &Task, node: &NodeId) -> bool {
    let followed = followed(draft, task);
    let here = followed.iter().filter_map(|(mount, policy)| {
        let volume = draft.volume(&mount.name).filter(|it| it.node == *node)?;
        Some((*policy, volume.moving.is_some()))
    });
    let (policies, moving): (Vec<VolumePolicy>, Vec<bool>) = here.unzip();
    let is_up = (draft.node(node)).is_some_and(|it| it.status.state != NodeState::Down);
    is_up && (moving.contains(&true) || policies.iter().max() == Some(&VolumePolicy::Move))
}

/// Whether the task must have ended before the next one of its slot starts.
pub(crate) fn is_exclusive(draft: &Draft<'_>, task: &Task) -> bool {
    let mut followed = followed(draft, task).into_iter();
    followed.any(|(mount, policy)| mount.is_writable && policy.is_strict())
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
