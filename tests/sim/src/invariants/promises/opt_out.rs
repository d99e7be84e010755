//! The policies `none` and `cache` place tasks by the rules of 0.6.0:
//!
//! 1. Under `none` a task runs at the home that `volume ls` shows. It starts elsewhere, with a warning,
//!    if the home is drained or paused, or has been down for five minutes.
//! 2. Under `cache` no task waits for its volume.
//! 3. Under both, no data is moved or copied without a command.
//!
//! `placeable` and `failovers` check that these tasks do start elsewhere.

use std::{collections::BTreeMap, time::Duration};

use swarm_model::{
    id::NodeId,
    store::{Event, Object, Store},
    time::Timestamp,
    types::{Availability, Node, NodeState, Task, VolumeData},
};

use super::Count;
use crate::storage::volumes::VolumeDisk;

/// The service with the policy `none`, and its volume.
pub(crate) const NONE: &str = "x-none";
/// The service with the policy `cache`, and its volume.
pub(crate) const CACHE: &str = "x-cache";
/// The wait for a home that is down.
pub(crate) const WAIT: Duration = Duration::from_mins(5);

/// Checks the tasks of a committed entry. `now` is the clock of its leader.
pub(super) fn check_placements(
    store: &Store,
    events: &[Event],
    now: Timestamp,
    count: Count<'_>,
) -> Result<(), String> {
    for event in events {
        let (was_unplaced, task) = match event {
            Event::Created(Object::Task(task)) => (true, task),
            Event::Updated {
                old: Object::Task(old),
                new: Object::Task(task),
            } => (old.node.is_empty(), task),
            Event::Created(_) | Event::Updated { .. } | Event::Removed(_) => continue,
        };
        let service = &task.service_annotations.name;

        if service == CACHE && task.node.is_empty() && task.status.err.contains("volume") {
            return Err(format!("{} waits for its cache", task.name()));
        }
        if service == NONE && was_unplaced && !task.node.is_empty() {
            check_node(store, task, now, count)?;
        }
    }
    Ok(())
}

fn check_node(store: &Store, task: &Task, now: Timestamp, count: Count<'_>) -> Result<(), String> {
    let volume = store.volume(NONE);
    let volume = volume.filter(|volume| volume.data == VolumeData::Present);
    let Some(home) = volume.and_then(|volume| store.node(volume.node_of(NONE))) else {
        return Ok(());
    };
    if task.node == home.id {
        count("tasks at their home under none");
        return Ok(());
    }

    count("tasks away from their home under none");
    if !is_given_up(home, now) {
        return Err(format!("{} leaves its home, unlike in 0.6.0", task.name()));
    }
    if task.missing_data().is_empty() {
        return Err(format!("{} leaves its home without a warning", task.name()));
    }
    Ok(())
}

fn is_given_up(home: &Node, now: Timestamp) -> bool {
    match (home.spec.availability, home.status.state) {
        (Availability::Drain, _) => true,
        (_, NodeState::Down) => now.since(home.status.since) >= WAIT,
        (availability, _) => availability == Availability::Pause,
    }
}

/// The operator requests no move of these volumes.
pub(crate) fn check_disks(disks: &BTreeMap<&NodeId, &VolumeDisk>) -> Result<(), String> {
    let is_copied = |name: &&str| {
        disks.values().any(|disk| {
            disk.staging.contains_key(*name) || disk.standby_contents(name).next().is_some()
        })
    };
    match [NONE, CACHE].into_iter().find(is_copied) {
        Some(name) => Err(format!("volume {name} is copied, unlike in 0.6.0")),
        None => Ok(()),
    }
}
