//! In a cluster at rest every move has been committed or aborted, has left no staging directory,
//! and every running task has its volumes mounted at their home.

use std::collections::BTreeMap;

use swarm_model::{
    id::NodeId,
    store::{Event, Object, Store},
    types::{MovePhase, TaskState, VolumeData},
    volumes::mounted,
};

use super::promises::writers::{EXCEPTION, ORDINARY};
use crate::{env::Env, storage::volumes::VolumeDisk};

/// How the moves of a run have ended. Each volume of a group counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moves {
    /// Those that have made their target the home.
    pub committed: u64,
    /// The others, by their last phase.
    pub aborted: BTreeMap<MovePhase, u64>,
}

impl Moves {
    /// Counts and traces the changes of a committed entry.
    pub(crate) fn note(&mut self, env: &Env, events: &[Event]) {
        for event in events {
            let Event::Updated {
                old: Object::Volume(old),
                new: Object::Volume(new),
            } = event
            else {
                continue;
            };
            let (name, home, epoch, phase) = (&new.name, &new.hostname, new.epoch, new.phase());
            env.trace(format_args!(
                "volume {name} is {:?} on {home:?}, epoch {epoch}, {phase:?} {}",
                new.data, new.message
            ));
            match old.phase().filter(|_| phase.is_none()) {
                Some(_) if old.node != new.node => self.committed += 1,
                Some(phase) => *self.aborted.entry(phase).or_default() += 1,
                None => {}
            }
        }
    }
}

/// Checks a state at rest.
pub(crate) fn check(store: &Store, disks: &BTreeMap<&NodeId, &VolumeDisk>) -> Result<(), String> {
    for volume in store.volumes() {
        let name = &volume.name;
        if let Some(moving) = &volume.moving {
            return Err(format!("volume {name} is still moving: {moving:?}"));
        }
        if !matches!(volume.data, VolumeData::Present | VolumeData::Expected) {
            return Err(format!("volume {name} is {:?}", volume.data));
        }
    }
    for (node, disk) in disks {
        if let Some(name) = disk.staging.keys().next() {
            return Err(format!("node {node} keeps a staging directory of {name}"));
        }
        let tasks = store.tasks_of_node(node);
        let running = tasks.filter(|task| task.status.state == TaskState::Running);
        // These services may have several copies, and invariants of their own.
        let running = running.filter(|task| {
            let service = &task.service_annotations.name;
            !service.starts_with(ORDINARY) && !service.starts_with(EXCEPTION)
        });
        for name in running.flat_map(mounted).map(|mount| mount.name) {
            let volume = store.volume(&name).filter(|it| it.node == **node);
            if volume.is_none_or(|it| it.data != VolumeData::Present) || !disk.is_mounted(&name) {
                return Err(format!("a task on node {node} runs without volume {name}"));
            }
        }
    }
    Ok(())
}
