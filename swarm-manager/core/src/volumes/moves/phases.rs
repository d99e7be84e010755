//! The phases of a move, its commit and its abort.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    labels::volume::MAX_DOWNTIME,
    store::Draft,
    time::Timestamp,
    types::{
        Availability, MovePhase, MoveRetry, NodeState, OldCopy, Volume, VolumeData, VolumeMove,
    },
    volumes::live_tasks,
};

use super::{Scheduler, causes::must_leave, group::Group};
use crate::volumes::homes::{hostname, raise_epoch};

/// The pause after the first abort. Each further one makes it four times as long.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const MAX_PAUSE: Duration = Duration::from_hours(1);
/// The least pause after a move that has stopped tasks for as long as they may be.
const DOWNTIME_PAUSE: Duration = Duration::from_mins(10);

/// Why a move ends at its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Abort {
    /// `volume move --cancel`.
    Cancelled,
    /// The drain or the constraint was taken back.
    Needless,
    /// The last pass takes too long.
    Downtime(String),
    /// Any other reason.
    Failed(String),
}

/// Takes a group one phase further if it can. Returns its deadline.
pub(super) fn advance(
    draft: &mut Draft<'_>,
    scheduler: &dyn Scheduler,
    mut volumes: Vec<Volume>,
    crowded: &BTreeSet<String>,
) -> Option<Timestamp> {
    let moving = volumes.first()?.moving.clone()?;
    let (phase, deadline) = match next(draft, scheduler, &volumes, &moving, crowded) {
        // A move whose target has everything outlasts its deadline, until that node is ready or down.
        Ok(Next::Wait) => return moving.deadline.filter(|deadline| *deadline > draft.now()),
        Ok(Next::Commit) => {
            commit(draft, volumes, &moving);
            return None;
        }
        Ok(Next::Phase(phase, deadline)) => (phase, deadline.or(moving.deadline)),
        Err(why) => {
            abort(draft, volumes, &why);
            return None;
        }
    };
    let stops_tasks = phase == MovePhase::Stopping && has_live_tasks(draft, &volumes);
    for moving in volumes.iter_mut().filter_map(|it| it.moving.as_mut()) {
        (moving.phase, moving.deadline, moving.is_done) = (phase, deadline, false);
        moving.has_stopped_tasks |= stops_tasks;
    }
    for volume in volumes {
        draft.put_volume(volume);
    }
    deadline
}

enum Next {
    Wait,
    Phase(MovePhase, Option<Timestamp>),
    Commit,
}

fn next(
    draft: &Draft<'_>,
    scheduler: &dyn Scheduler,
    volumes: &[Volume],
    moving: &VolumeMove,
    crowded: &BTreeSet<String>,
) -> Result<Next, Abort> {
    let parts = || volumes.iter().filter_map(|it| it.moving.as_ref());
    let is_done = match moving.phase {
        MovePhase::Stopping => !has_live_tasks(draft, volumes),
        MovePhase::Checking | MovePhase::Copying | MovePhase::Sealing | MovePhase::Final => {
            parts().all(|it| it.is_done)
        }
    };
    check_progress(draft, volumes, moving, is_done)?;
    let is_needless = moving.is_automatic
        && moving.phase < MovePhase::Stopping
        && !volumes
            .iter()
            .any(|volume| must_leave(draft, volume, crowded));
    if is_needless {
        return Err(Abort::Needless);
    }

    let target = draft.node(&moving.target);
    let target = target.filter(|node| is_done && node.status.state == NodeState::Ready);
    let (Some(target), Some(first)) = (target, volumes.first()) else {
        return Ok(Next::Wait);
    };
    // The services may have changed since the last phase.
    let group = Group::of(draft, first).map_err(Abort::Failed)?;
    let is_known = |it: &Volume| volumes.iter().any(|known| known.name == it.name);
    if let Some(new) = group.volumes.iter().find(|it| !is_known(it)) {
        return Err(Abort::Failed(format!(
            "its tasks now have volume {} too",
            new.name
        )));
    }
    (group.check_target(draft, scheduler, target)).map_err(Abort::Failed)?;
    let limit = group.max_downtime(draft);
    Ok(match moving.phase {
        MovePhase::Checking => Next::Phase(MovePhase::Copying, None),
        MovePhase::Copying => {
            let estimate = parts().fold(Duration::ZERO, |sum, it| sum.saturating_add(it.estimate));
            if let Some(limit) = limit.filter(|limit| estimate > *limit)
                && has_live_tasks(draft, volumes)
            {
                return Err(Abort::Downtime(format!(
                    "the last pass would take {estimate:.1?}, and {MAX_DOWNTIME} allows {limit:?}"
                )));
            }
            Next::Phase(MovePhase::Stopping, None)
        }
        MovePhase::Stopping => {
            let limit = limit.filter(|_| moving.has_stopped_tasks);
            Next::Phase(MovePhase::Sealing, limit.map(|limit| draft.now() + limit))
        }
        MovePhase::Sealing => Next::Phase(MovePhase::Final, None),
        MovePhase::Final => Next::Commit,
    })
}

/// Finds what keeps the move from ever ending, or from ending in time.
fn check_progress(
    draft: &Draft<'_>,
    volumes: &[Volume],
    moving: &VolumeMove,
    is_done: bool,
) -> Result<(), Abort> {
    let mut errors = volumes
        .iter()
        .filter_map(|it| Some(&it.moving.as_ref()?.error));
    if let Some(error) = errors.find(|error| !error.is_empty()) {
        return Err(Abort::Failed(error.clone()));
    }
    // Once the target has everything, the source is not needed.
    let is_synced = moving.phase == MovePhase::Final && is_done;
    let source = volumes.first().map(|it| &it.node).filter(|_| !is_synced);
    for id in source.into_iter().chain([&moving.target]) {
        let problem = match draft.node(id) {
            None => "has left the swarm",
            Some(node) if node.status.state == NodeState::Down => "is down",
            Some(node)
                if *id == moving.target && node.spec.availability != Availability::Active =>
            {
                "takes no new tasks"
            }
            Some(_) => continue,
        };
        return Err(Abort::Failed(format!("{} {problem}", hostname(draft, id))));
    }
    if moving.deadline.is_some_and(|at| at <= draft.now()) && !is_synced {
        let text = format!("the last pass took longer than {MAX_DOWNTIME} allows");
        return Err(Abort::Downtime(text));
    }
    Ok(())
}

fn has_live_tasks(draft: &Draft<'_>, volumes: &[Volume]) -> bool {
    let has_any = |it: &Volume| live_tasks(draft, &it.node, &it.name).next().is_some();
    volumes.iter().any(has_any)
}

fn commit(draft: &mut Draft<'_>, volumes: Vec<Volume>, moving: &VolumeMove) {
    for mut volume in volumes {
        leave_own_copies(draft, &volume);
        let source = core::mem::replace(&mut volume.node, moving.target.clone());
        volume.old_copies.retain(|copy| copy.node != moving.target);
        volume.old_copies.push(OldCopy {
            node: source,
            epoch: volume.epoch,
            ..OldCopy::default()
        });
        volume.hostname = hostname(draft, &moving.target);
        volume.data = VolumeData::Arriving;
        volume.arrived = volume.epoch;
        volume.moving = None;
        volume.watch = None;
        volume.retry = MoveRetry::default();
        raise_epoch(&mut volume, draft.now());
        draft.put_volume(volume);
    }
}

/// Has the services that move with a volume follow the homes of their other volumes. Their own copies
/// of those stay at the source, and would draw them back.
fn leave_own_copies(draft: &mut Draft<'_>, moved: &Volume) {
    let others = draft
        .volumes()
        .filter(|it| it.other_copy(&moved.node).is_some());
    for mut other in others.cloned().collect::<Vec<Volume>>() {
        for service in moved.users.iter().map(|it| &it.service) {
            if [other.node_of(service), moved.node_of(service)] == [&moved.node; 2] {
                other.bind(service, &other.node.clone());
            }
        }
        draft.put_volume(other);
    }
}

/// Ends the move of a group. The source lifts its seal, and the tasks start there again.
pub(crate) fn abort(draft: &mut Draft<'_>, volumes: Vec<Volume>, why: &Abort) {
    for mut volume in volumes {
        let Some(moving) = volume.moving.take() else {
            continue;
        };
        if moving.phase >= MovePhase::Stopping {
            volume.aborted = volume.epoch;
        }
        raise_epoch(&mut volume, draft.now());
        let failures = volume.retry.failures;
        let pause = FIRST_PAUSE.saturating_mul(4_u32.saturating_pow(failures));
        let (reason, pause) = match why {
            Abort::Cancelled => ("it was cancelled", pause),
            Abort::Needless => ("it is no longer needed", pause),
            Abort::Downtime(reason) => (reason.as_str(), pause.max(DOWNTIME_PAUSE)),
            Abort::Failed(reason) => (reason.as_str(), pause),
        };
        let target = hostname(draft, &moving.target);
        volume.message = format!("the move to {target} was aborted: {reason}");
        volume.retry = MoveRetry {
            failures: failures.saturating_add(1),
            not_before: draft.now() + pause.min(MAX_PAUSE),
            is_cancelled: *why == Abort::Cancelled,
            is_blocked: false,
            target: moving.target,
        };
        draft.put_volume(volume);
    }
}
