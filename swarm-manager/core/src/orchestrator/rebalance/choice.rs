//! Which task moves where.
//!
//! The scheduler ranks nodes by a service's tasks in the branch of its first placement preference,
//! then of the second and so on, then by its tasks on the node, and last by all tasks on the node.
//! The *potential* has one number for each of these levels: the sum of the squares of its counts.
//!
//! ```text
//!   for each service:  Σ branch²  (for each preference),  Σ (its tasks on a node)²
//!   last, for all:     Σ (all tasks on a node)²
//! ```
//!
//! Moving a task from a count `a` to a count `b` lowers such a sum by `2 (a - b - 1)`. A move is
//! made only if the first number that it changes falls. It changes no number of another service, so
//! the potential falls in lexicographic order, and there are only finitely many placements.
//!
//! A move that changes only the last number is of the *second pass*: it leaves the service spread
//! as evenly as it was. Services with one replica have no other moves.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::cmp::Reverse;

use swarm_model::{
    constraint,
    id::{NodeId, ServiceId, TaskId},
    labels::rebalance::obstacle,
    limits::MAX_PREFERENCES,
    rollout::is_task_dirty,
    store::Draft,
    types::{Availability, Node, NodeState, Service, Task, TaskMovePhase, TaskState},
};

use crate::{
    orchestrator::update::{is_paused, is_updating},
    scheduler::{Candidate, Placements},
    volumes::hostname,
};

/// Why no task of a service moves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stay {
    pub(super) reason: String,
    /// Whether the reason should pass by itself.
    pub(super) waits: bool,
}

impl Stay {
    pub(super) fn new(reason: &str, waits: bool) -> Self {
        let reason = reason.into();
        Self { reason, waits }
    }
}

/// A move that lowers the potential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) service: ServiceId,
    pub(super) slot: u64,
    pub(super) task: TaskId,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    /// Half of what each number of the potential loses.
    gain: Vec<i64>,
}

/// The move to make first. The second pass comes last.
pub(super) fn first(moves: impl IntoIterator<Item = Move>) -> Option<Move> {
    moves.into_iter().min_by_key(|it| {
        let mut levels = it.gain.iter().rev().copied();
        let of_totals = levels.next();
        Reverse((levels.any(|gain| gain != 0), of_totals))
    })
}

/// The slots of replicated and global services on each node. Jobs come and go, and an update has
/// two tasks in a slot for a while; neither is a reason to move a task.
pub(super) struct Totals(BTreeMap<NodeId, i64>);

impl Totals {
    pub(super) fn of(draft: &Draft<'_>) -> Self {
        let mut totals = Self(BTreeMap::new());
        for service in draft.services().filter(|it| !it.spec.mode.is_job()) {
            let is_placed = |task: &&Task| task.status.state >= TaskState::Assigned;
            let mut tasks: Vec<&Task> = counted(draft, service).filter(is_placed).collect();
            tasks.sort_by_key(|task| task.meta.age());
            let mut slots = BTreeSet::new();
            for task in tasks {
                if slots.insert((
                    task.slot,
                    service.spec.mode.is_per_node().then_some(&task.node),
                )) {
                    totals.add(&task.node, 1);
                }
            }
        }
        totals
    }

    pub(super) fn add(&mut self, node: &NodeId, tasks: i64) {
        *self.0.entry(node.clone()).or_default() += tasks;
    }
}

/// The task that a move in progress is going to stop.
pub(super) fn leaving(service: &Service) -> Option<&TaskId> {
    service.task_move().map(|moving| match moving.phase {
        TaskMovePhase::Starting | TaskMovePhase::Stopping => &moving.old,
        TaskMovePhase::Undoing => &moving.new,
    })
}

/// The wanted tasks of a service, as if a move in progress were over.
fn counted<'d>(draft: &'d Draft<'_>, service: &'d Service) -> impl Iterator<Item = &'d Task> {
    let tasks = draft.tasks_of_service(&service.id);
    tasks.filter(move |task| task.is_wanted() && Some(&task.id) != leaving(service))
}

/// Whether the task serves, and has no other reason to be replaced.
fn is_steady(draft: &Draft<'_>, service: &Service, task: &Task) -> bool {
    let node = draft.node(&task.node);
    task.status.state == TaskState::Running
        && !task.draining
        && !is_unhealthy(task)
        && !is_task_dirty(service, task, node)
        && node.is_some_and(|node| {
            node.status.state == NodeState::Ready
                && node.spec.availability != Availability::Drain
                && !node.is_shutting_down()
        })
}

pub(super) fn is_unhealthy(task: &Task) -> bool {
    (task.status.container.as_ref()).is_some_and(|container| container.unhealthy)
}

/// What the choice depends on, besides the service.
#[derive(Clone, Copy)]
pub(super) struct World<'w> {
    pub(super) draft: &'w Draft<'w>,
    pub(super) placements: &'w Placements,
    pub(super) totals: &'w Totals,
}

/// A node as one service sees it.
struct Load<'n> {
    node: &'n Node,
    /// Its values of the service's preferences.
    path: Vec<String>,
    /// The service's tasks on it, then all.
    tasks: (i64, i64),
}

/// The service's tasks in each branch of its preferences, by the branch's path.
type Branches<'p> = BTreeMap<&'p [String], i64>;

fn gain(branches: &Branches<'_>, from: &Load<'_>, to: &Load<'_>) -> Vec<i64> {
    let levels = (1..=from.path.len()).map(|depth| {
        let (from, to) = (&from.path[..depth], &to.path[..depth]);
        if from == to {
            0
        } else {
            branches[from] - branches[to] - 1
        }
    });
    let of_nodes = [from.tasks.0 - to.tasks.0 - 1, from.tasks.1 - to.tasks.1 - 1];
    levels.chain(of_nodes).collect()
}

fn lowers_potential(gain: &[i64]) -> bool {
    gain.iter().find(|it| **it != 0).is_some_and(|it| *it > 0)
}

/// The tasks of a service that may be rebalanced now.
pub(super) struct Replicas {
    service: ServiceId,
    preferences: Vec<String>,
    candidate: Candidate,
    /// Whether nodes on which the service has often failed get no task. A power cut counts as a
    /// failure of each task, and a request does not wait for that to be forgotten.
    pub(super) avoids_failures: bool,
    /// The tasks on each node, by slot.
    by_node: BTreeMap<NodeId, BTreeMap<u64, TaskId>>,
}

impl Replicas {
    pub(super) fn of(draft: &Draft<'_>, service: &Service) -> Result<Self, Stay> {
        if let Some(reason) = obstacle(&service.spec) {
            return Err(Stay::new(reason, false));
        }
        let has_volume = |task: &Task| {
            task.status
                .container
                .as_ref()
                .is_some_and(|it| it.image_volume)
                || !task.inherited_volumes.is_empty()
        };
        if counted(draft, service).any(has_volume) {
            return Err(Stay::new("its image declares a volume", false));
        }
        if is_updating(service) || service.start_hold.is_some() {
            return Err(Stay::new("its update is not finished", true));
        }
        if is_paused(service) {
            return Err(Stay::new("its update is paused", false));
        }
        let mut by_node: BTreeMap<NodeId, BTreeMap<u64, TaskId>> = BTreeMap::new();
        let mut slots = BTreeSet::new();
        for task in counted(draft, service) {
            let is_moving = service.task_move().is_some_and(|it| it.slot == task.slot);
            if !slots.insert(task.slot) || !(is_moving || is_steady(draft, service, task)) {
                return Err(Stay::new(
                    "some of its tasks are not running, or are being replaced",
                    true,
                ));
            }
            let on_node = by_node.entry(task.node.clone()).or_default();
            on_node.insert(task.slot, task.id.clone());
        }
        if by_node.is_empty() {
            return Err(Stay::new("it has no tasks", false));
        }
        let preferences = service.spec.task.placement.spread.iter();
        Ok(Self {
            service: service.id.clone(),
            preferences: preferences.take(MAX_PREFERENCES).cloned().collect(),
            candidate: Candidate::new(draft, service),
            avoids_failures: false,
            by_node,
        })
    }

    fn load<'n>(&self, node: &'n Node, totals: &Totals) -> Load<'n> {
        let own = self.by_node.get(&node.id).map_or(0, BTreeMap::len);
        let all = totals.0.get(&node.id).copied().unwrap_or_default();
        let path = self.preferences.iter();
        Load {
            node,
            path: path.map(|key| constraint::node_value(key, node)).collect(),
            tasks: (i64::try_from(own).unwrap_or(i64::MAX), all),
        }
    }

    /// The move that lowers the potential most. `is_early` says which nodes must not get a task
    /// yet.
    pub(super) fn best_move(
        &self,
        world: World<'_>,
        is_early: &dyn Fn(&NodeId) -> bool,
    ) -> Result<Move, Stay> {
        let nodes = world.draft.nodes();
        let mut loads: Vec<Load<'_>> = nodes.map(|node| self.load(node, world.totals)).collect();
        loads.sort_by(|a, b| (&a.path, a.tasks).cmp(&(&b.path, b.tasks)));
        let mut branches = Branches::new();
        for load in &loads {
            for depth in 1..=load.path.len() {
                *branches.entry(&load.path[..depth]).or_default() += load.tasks.0;
            }
        }
        // Of the nodes with one path, the fullest is the best source, and the emptiest the best
        // target. A paused node keeps its tasks.
        let groups = loads.chunk_by(|a, b| a.path == b.path);
        let may_give = |load: &&Load<'_>| load.tasks.0 > 0 && load.node.accepts_tasks();
        let sources = groups.clone().filter_map(|it| it.iter().rfind(may_give));
        let sources: Vec<&Load<'_>> = sources.collect();
        let mut moves: Vec<Move> = Vec::new();
        let mut refused: Option<(&NodeId, &str, bool)> = None;
        for group in groups {
            for to in group {
                let gains = sources
                    .iter()
                    .map(|from| (gain(&branches, from, to), from.node));
                let best = gains.max_by(|a, b| a.0.cmp(&b.0));
                let Some((gain, from)) = best.filter(|it| lowers_potential(&it.0)) else {
                    break;
                };
                let Err((why, waits)) = self.admits(world, to.node, is_early) else {
                    moves.extend(self.move_between(from, to.node, gain));
                    break;
                };
                if refused.is_none_or(|(_, _, waited)| waits && !waited) {
                    refused = Some((&to.node.id, why, waits));
                }
            }
        }
        let best = moves.into_iter().max_by(|a, b| a.gain.cmp(&b.gain));
        best.ok_or_else(|| match refused {
            Some((node, why, waits)) => {
                let node = hostname(world.draft, node);
                Stay::new(&format!("{node} should get a task, but {why}"), waits)
            }
            None => Stay::new("no move would spread the tasks more evenly", false),
        })
    }

    /// Why a node gets no task, and whether that should pass by itself.
    fn admits(
        &self,
        world: World<'_>,
        node: &Node,
        is_early: &dyn Fn(&NodeId) -> bool,
    ) -> Result<(), (&'static str, bool)> {
        let reconnects = matches!(
            node.status.state,
            NodeState::Unknown | NodeState::Disconnected
        ) && node.spec.availability == Availability::Active;
        let checked = self.candidate.check(node, world.placements);
        checked.map_err(|why| (why, reconnects))?;
        let now = world.draft.now();
        if node.is_sick() {
            Err(("is sick", true))
        } else if self.avoids_failures && self.candidate.keeps_failing(node, world.placements, now)
        {
            Err(("the service has often failed on it", true))
        } else if is_early(&node.id) {
            Err(("has not been ready for long enough", true))
        } else {
            Ok(())
        }
    }

    /// The highest slot moves, because people expect `web.1` to be the steadiest.
    fn move_between(&self, from: &Node, to: &Node, gain: Vec<i64>) -> Option<Move> {
        let (slot, task) = self.by_node.get(&from.id)?.last_key_value()?;
        Some(Move {
            service: self.service.clone(),
            slot: *slot,
            task: task.clone(),
            from: from.id.clone(),
            to: to.id.clone(),
            gain,
        })
    }

    /// Counts a move to the node `to` as done.
    pub(super) fn pretend(&mut self, done: &Move, to: &Node, placements: &mut Placements) {
        self.candidate.pretend(&done.task, to, placements);
        if let Some(tasks) = self.by_node.get_mut(&done.from) {
            tasks.remove(&done.slot);
        }
        let tasks = self.by_node.entry(to.id.clone()).or_default();
        tasks.insert(done.slot, done.task.clone());
    }
}
