//! Places a task whose volumes have a home, and checks the target of a move.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    id::NodeId,
    labels::node_wait,
    rollout::is_task_dirty,
    store::Draft,
    time::Timestamp,
    types::{
        Availability, Condition, ConditionKind, Node, NodeState, Task, TaskState, UpdateState,
    },
};

use super::{
    Placements, explain::Reason, filter::Filters, replacement::usage_for, spread::Ranking,
};
use crate::volumes::{Place, hostname, moves::Scheduler, places, returning};

/// What becomes of a task with volumes.
pub(super) enum Verdict {
    /// It is placed like any other.
    Anywhere,
    /// It goes to this node, which has passed the filters.
    Home(NodeId),
    /// It stays pending for this reason, at most until this time.
    Wait(Condition, Option<Timestamp>),
}

pub(super) fn verdict(draft: &Draft<'_>, placements: &Placements, task: &Task) -> Verdict {
    match places(draft, task) {
        Ok(places) => {
            let mut verdicts = places
                .into_iter()
                .filter_map(|it| verdict_at(draft, placements, task, it));
            verdicts.next().unwrap_or(Verdict::Anywhere)
        }
        Err(reason) => Verdict::Wait(reason, None),
    }
}

/// `None` if the task neither goes to the place nor waits for it.
fn verdict_at(
    draft: &Draft<'_>,
    placements: &Placements,
    task: &Task,
    place: Place,
) -> Option<Verdict> {
    let Place {
        data,
        node,
        awaited_until,
        ..
    } = place;
    // The node keeps rejecting the service's tasks, and has no data to stay for.
    if place.is_tentative
        && placements.failures(task, &node.id, draft.now()) > 0
        && node.status.state == NodeState::Ready
    {
        return None;
    }
    let filters = Filters::new(task, draft);
    let mut usage = usage_for(draft, placements, &filters, task, &node).into_owned();
    for other in returning(draft, task, &node.id) {
        if Filters::new(other, draft).check(&node, &usage).is_ok() {
            usage.add(other, &[]);
        }
    }
    let Err(reason) = filters.check(&node, &usage) else {
        return Some(Verdict::Home(node.id));
    };
    // The leader has changed or the agent restarts, or the task's predecessor has yet to end.
    let mut later = node.clone();
    if later.status.state != NodeState::Down || awaited_until.is_some() {
        later.status.state = NodeState::Ready;
    }
    if let Some(description) = later
        .description
        .as_mut()
        .filter(|_| awaited_until.is_some())
    {
        description.shutting_down = false;
    }
    let tasks = draft.tasks_of_node(&node.id);
    let ending = tasks.filter(|other| {
        let is_spared = place.spares_predecessor && task.desired_state != TaskState::Ready;
        (is_predecessor(other, task) && !is_spared) || is_stopping(other)
    });
    let usage = placements.usage_without(&node.id, ending);
    let is_given_up = |it: Reason| !(place.waits_for_room && it == Reason::Resources);
    if !place.is_required && filters.check(&later, &usage).is_err_and(is_given_up) {
        return None;
    }
    let (home, why) = (hostname(draft, &node.id), describe(reason, &node));
    let advice = advice(draft, &node, awaited_until.is_some());
    // The predecessor serves on while the data moves to a node with room.
    let is_lasting = place.is_held && placements.lacks_room(draft, task, &node);
    let kind = if reason.is_lack_of_room() && !is_lasting {
        ConditionKind::VolumeInUse
    } else {
        ConditionKind::VolumeUnavailable
    };
    Some(Verdict::Wait(
        Condition::new(kind, format!("{data} is on {home}, which {why}{advice}")),
        awaited_until,
    ))
}

fn is_predecessor(other: &Task, task: &Task) -> bool {
    other.service == task.service && other.slot == task.slot
}

fn is_stopping(task: &Task) -> bool {
    task.draining || !task.is_wanted()
}

/// Whether an update that is under way will replace the task.
fn is_outdated(draft: &Draft<'_>, task: &Task, node: &Node) -> bool {
    draft.service(&task.service).is_some_and(|service| {
        let state = service.update_status.as_ref().map(|status| status.state);
        matches!(
            state,
            Some(UpdateState::Updating | UpdateState::RollbackStarted)
        ) && is_task_dirty(service, task, Some(node))
    })
}

/// The end of the message of a task that waits for a node.
fn advice(draft: &Draft<'_>, node: &Node, has_deadline: bool) -> String {
    let home = hostname(draft, &node.id);
    let has_rejoined = node.status.state == NodeState::Down
        && draft
            .nodes()
            .any(|it| it.accepts_tasks() && hostname(draft, &it.id) == home);
    if has_rejoined {
        format!(
            ": if it has joined again, `node rm --force {}` lets its data be found",
            node.id
        )
    } else if has_deadline {
        format!(
            ": after its wait ({}) the task starts elsewhere",
            node_wait::WAIT
        )
    } else {
        String::new()
    }
}

impl Scheduler for Placements {
    fn room_for(&self, draft: &Draft<'_>, tasks: &[Task], node: &Node) -> Result<(), &'static str> {
        if !node.accepts_tasks() {
            return Err(describe(Reason::NotReady, node));
        }

        let mut usage = self.usage(&node.id).clone();
        for task in tasks {
            let filters = Filters::new(task, draft);
            let checked = filters.check(node, &usage);
            checked.map_err(|reason| describe(reason, node))?;
            let claimed: Vec<_> = filters.generic(node, &usage).unwrap_or_default();
            usage.add(task, &claimed);
        }
        Ok(())
    }

    fn lacks_room(&self, draft: &Draft<'_>, task: &Task, node: &Node) -> bool {
        let ending = draft.tasks_of_node(&node.id).filter(|other| {
            is_predecessor(other, task) || is_stopping(other) || is_outdated(draft, other, node)
        });
        let usage = self.usage_without(&node.id, ending);

        let mut available = node.clone();
        available.status.state = NodeState::Ready;
        available.spec.availability = Availability::Active;
        let checked = Filters::new(task, draft).check(&available, &usage);
        checked.is_err_and(|reason| !matches!(reason, Reason::NotReady | Reason::Constraints))
    }

    fn best_node(
        &self,
        task: &Task,
        nodes: &[&Node],
        arriving: &[NodeId],
        now: Timestamp,
    ) -> Option<NodeId> {
        let sick = nodes.iter().filter(|node| node.is_sick());
        let sick = sick.map(|node| node.id.clone()).collect();

        let mut ranking = Ranking::new(task, nodes, &sick, self, now);
        for node in arriving {
            ranking.placed(node);
        }
        ranking.best()
    }
}

pub(super) fn describe(reason: Reason, node: &Node) -> &'static str {
    match (reason, node.status.state, node.spec.availability) {
        (Reason::NotReady, NodeState::Down, _) => "is down",
        (Reason::NotReady, _, Availability::Drain) => "is drained",
        (Reason::NotReady, _, Availability::Pause) => "is paused",
        (Reason::NotReady, _, Availability::Active) => "is not ready",
        (Reason::Resources, ..) => "has insufficient resources",
        (Reason::Plugin, ..) => "lacks a plugin",
        (Reason::Constraints, ..) => "does not meet the constraints",
        (Reason::Privileged, ..) => "does not allow privileged tasks",
        (Reason::DeviceNotAllowed, ..) => "does not allow a device",
        (Reason::DeviceMissing, ..) => "lacks a device",
        (Reason::Platform, ..) => "has an unsupported platform",
        (Reason::HostPort, ..) => "has a host-mode port in use",
        (Reason::MaxReplicas, ..) => "has the most replicas that a node may have",
    }
}
