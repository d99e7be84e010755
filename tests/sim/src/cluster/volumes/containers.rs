//! Containers with volumes: the keeper admits them, and they write while they run, with or without an
//! agent.

use swarm_agent_core::{
    volumes::{Writer, keeper::Event, must_wait},
    worker::{Action, Outcome},
};
use swarm_model::{
    id::TaskId,
    types::{Condition, ConditionKind, Task, TaskState},
    volumes::mounted,
};

use super::Volumes;
use crate::{
    env::Sabotage,
    invariants::promises::data::{PROXY, QUIET},
    storage::volumes::Mount,
};

/// Chance per tick, in thousandths, that a container writes, or syncs its write.
const WRITES: u64 = 400;
/// The same for a new write to the volumes [`QUIET`] and [`PROXY`]: about every 20 seconds.
const QUIET_WRITES: u64 = 5;
/// Chance, in thousandths, that a container has ended after its stop signal.
const STOPS: u64 = 400;
/// The same per tick, for one whose task is no longer assigned.
const STRAY_STOPS: u64 = 100;

impl Volumes {
    /// Carries out a slow action of a task. `None` if it has not ended yet.
    pub(crate) fn act(&mut self, task: &Task, action: Action) -> Option<Outcome> {
        if action == Action::Shutdown {
            let runs = self.disk.mounts.iter().any(|mount| mount.task == task.id);
            return (!runs || self.env.chance(STOPS)).then_some(Outcome::Done);
        }
        if let Err(refusal) = self.admit(task)? {
            return Some(Outcome::Failed(Condition::new(
                ConditionKind::VolumeUnavailable,
                refusal,
            )));
        }
        if action == Action::Start {
            let service = &task.service_annotations.name;
            let slot = task.slot.to_string();
            let own = Writer {
                service,
                slot: &slot,
                is_wanted: true,
            };
            let written: Vec<_> = mounted(task)
                .into_iter()
                .filter(|it| it.is_writable)
                .collect();
            let is_rival = |other: &Mount| {
                let (slot, is_wanted) = (other.slot.to_string(), self.wanted.contains(&other.task));
                let writer = Writer {
                    service: &other.service,
                    slot: &slot,
                    is_wanted,
                };
                other.is_writable
                    && written.iter().any(|it| it.name == other.volume)
                    && must_wait(self.assigned(&other.volume), own, writer)
            };
            let waits = self.env.sabotage != Some(Sabotage::WriterNotAwaited);
            if waits && self.disk.mounts.iter().any(is_rival) {
                return None;
            }
            let mounts = mounted(task).into_iter().map(|mount| Mount {
                volume: mount.name,
                is_writable: mount.is_writable,
                task: task.id.clone(),
                service: service.clone(),
                slot: task.slot,
                pending: None,
            });
            self.disk.mounts.extend(mounts);
        }
        Some(Outcome::Done)
    }

    /// Asks the keeper to make the task's volumes ready. `None` until it has replied for all.
    fn admit(&mut self, task: &Task) -> Option<Result<(), String>> {
        let names: Vec<String> = mounted(task).into_iter().map(|mount| mount.name).collect();
        let requests = self.agent.admissions.remove(&task.id).unwrap_or_else(|| {
            let ask = |name: &String| {
                let request = self.next_request();
                self.step(Event::AdmissionRequested(request, name.clone()));
                request
            };
            names.iter().map(ask).collect()
        });
        self.work();

        let admitted = &mut self.agent.admitted;
        if !requests
            .iter()
            .all(|request| admitted.contains_key(request))
        {
            self.agent.admissions.insert(task.id.clone(), requests);
            return None;
        }
        let replies: Vec<_> = requests
            .iter()
            .filter_map(|request| admitted.remove(request))
            .collect();
        if let Some(refusal) = replies.into_iter().find_map(Result::err) {
            return Some(Err(refusal));
        }

        // The executor creates a missing volume, and refuses a sealed one.
        for name in names {
            if self
                .disk
                .copies
                .entry(name.clone())
                .or_default()
                .is_sealed()
            {
                return Some(Err(format!("volume {name} is sealed")));
            }
        }
        Some(Ok(()))
    }

    /// Has the keeper report again about a task's volumes.
    pub(crate) fn task_ended(&mut self, task: &Task) {
        for mount in mounted(task) {
            self.step(Event::TaskEnded(mount.name));
        }
    }

    /// Ends the containers of tasks that do not run. `state` is `None` for a task that the managers
    /// have taken back, whose container has its grace period.
    pub(crate) fn reap(&mut self, state: impl Fn(&TaskId) -> Option<TaskState>) {
        self.disk.mounts.retain(|mount| match state(&mount.task) {
            Some(state) => state == TaskState::Running,
            None => !self.env.chance(STRAY_STOPS),
        });
    }

    /// Lets the containers write, and acknowledges what they sync.
    pub(super) fn write(&mut self, mut acknowledge: impl FnMut(&Mount, u64)) {
        for mount in self.disk.mounts.iter_mut().filter(|it| it.is_writable) {
            let copy = self.disk.copies.get_mut(&mount.volume);
            let is_quiet = [QUIET, PROXY].contains(&&*mount.volume) && mount.pending.is_none();
            if is_quiet && !self.has_quiet_writes {
                continue;
            }
            let chance = if is_quiet { QUIET_WRITES } else { WRITES };
            let Some(copy) = copy.filter(|_| self.env.chance(chance)) else {
                continue;
            };
            if let Some(write) = mount.pending.take() {
                copy.content.sync_one(write);
                acknowledge(mount, write);
            } else {
                let write = *mount.pending.insert(self.env.below(u64::MAX));
                copy.content.visible.insert(write);
            }
        }
    }
}
