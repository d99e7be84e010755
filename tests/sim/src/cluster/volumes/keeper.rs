//! The loop of an assigned volume. It takes one step in a tick, so that a fault can come between
//! any two.

use std::time::Duration;

use swarm_agent_core::volumes::{NodeStep, node_step, stray_step};
use swarm_model::{
    assignments::{self, Assignments},
    types::{Labels, MovePhase, Volume},
    volumes::VolumeFact,
};

use super::{Volumes, source::Stream, transfer::Transfer};
use crate::env::{Sabotage, elapsed};

/// How often the disk is read while the record does not change.
const POLL: Duration = Duration::from_secs(5);
/// Chance per tick, in thousandths, that a seal is written which the source does not wait for.
const SEALED_LATE: u64 = 100;

/// What the agent knows about one volume.
#[derive(Debug, Default)]
pub(super) struct Keeper {
    /// `None` once the managers have taken the volume back. The agent stores it before it acts.
    pub(super) volume: Option<Volume>,
    /// The fact that was reported since the record last changed.
    reported: Option<VolumeFact>,
    /// When the next step is taken.
    pub(super) due: Duration,
    pub(super) transfer: Option<Transfer>,
    /// The stream of an earlier move, which the network can deliver again.
    pub(super) late: Option<Stream>,
}

impl Keeper {
    pub(super) fn wake(&mut self) {
        (self.reported, self.due) = (None, Duration::ZERO);
    }

    pub(super) fn restart(&mut self) {
        self.wake();
        self.end_transfer();
    }

    fn end_transfer(&mut self) {
        if let Some(stream) = self.transfer.take().and_then(|it| it.last_stream) {
            self.late = Some(stream);
        }
    }
}

impl Volumes {
    /// Takes the assigned records.
    pub(crate) fn follow(&mut self, assignments: &Assignments) {
        let wanted = assignments::tasks(assignments).filter(|it| it.is_wanted() && !it.draining);
        self.wanted = wanted.map(|task| task.id.clone()).collect();
        for info in assignments::volumes(assignments) {
            self.keepers.entry(info.volume.name.clone()).or_default();
        }
        for (name, keeper) in &mut self.keepers {
            let mut assigned = assignments::volumes(assignments).map(|info| &info.volume);
            let volume = assigned.find(|volume| volume.name == *name);
            if keeper.volume.as_ref() != volume {
                keeper.volume = volume.cloned();
                keeper.wake();
            }
            if volume.map(|it| it.epoch) != keeper.transfer.as_ref().map(|it| it.epoch) {
                keeper.end_transfer();
            }
        }
    }

    /// Lets each keeper take a step that neither pauses nor waits for a pass.
    pub(super) fn keep(&mut self) {
        let due = self.keepers.iter().filter(|(_, keeper)| {
            keeper.due <= elapsed() && keeper.transfer.as_ref().is_none_or(Transfer::is_idle)
        });
        let due: Vec<String> = due.map(|(name, _)| name.clone()).collect();
        for name in due {
            let pause = self.step(&name);
            if let Some(keeper) = self.keepers.get_mut(&name) {
                keeper.due = elapsed() + pause;
            }
        }
    }

    pub(super) fn assigned(&self, name: &str) -> Option<Volume> {
        self.keepers.get(name)?.volume.clone()
    }

    /// Returns the pause before the next step.
    fn step(&mut self, name: &str) -> Duration {
        let found = self.disk.read(name);
        let Some(volume) = self.assigned(name) else {
            self.apply(name, &stray_step(&found));
            return POLL;
        };
        let step = node_step(&volume, &self.node, &found);
        if self.env.sabotage == Some(Sabotage::SealNotAwaited)
            && matches!(step, NodeStep::Write(_))
            && volume.phase() >= Some(MovePhase::Sealing)
            && !self.env.chance(SEALED_LATE)
        {
            self.report_once(&volume, VolumeFact::Sealed);
            return Duration::ZERO;
        }
        if self.apply(name, &step) {
            return Duration::ZERO;
        }
        if let NodeStep::Copy { is_last } = step {
            return self.advance(&volume, is_last);
        }
        if step == NodeStep::Measure {
            let (bytes, labels) = (1, Labels::new());
            self.report_once(&volume, VolumeFact::Measured { bytes, labels });
        } else if step == NodeStep::Report(VolumeFact::Sealed) && self.disk.is_mounted(name) {
            self.fail(&volume, "a container has the volume");
        } else if let NodeStep::Report(fact) = step {
            self.report_once(&volume, fact);
        }
        POLL
    }

    /// Carries out a step that changes the disk, and returns whether it was one.
    pub(super) fn apply(&mut self, name: &str, step: &NodeStep) -> bool {
        if let (Some(Sabotage::SealNotSynced), NodeStep::Write(stamp)) = (self.env.sabotage, step)
            && let Some(copy) = self.disk.copies.get_mut(name).filter(|_| stamp.sealed != 0)
        {
            copy.stamp = Some(stamp.clone());
        } else if !self.disk.apply(name, step) {
            return false;
        }
        self.trace(name, format_args!("{step:?}"));
        true
    }

    /// Gives a move up.
    pub(super) fn fail(&mut self, volume: &Volume, reason: &str) -> Duration {
        self.report_once(volume, VolumeFact::Failed(reason.to_owned()));
        POLL
    }

    fn report_once(&mut self, volume: &Volume, fact: VolumeFact) {
        if let Some(keeper) = self.keepers.get_mut(&volume.name)
            && keeper.reported.replace(fact.clone()).as_ref() != Some(&fact)
        {
            self.report(volume, fact);
        }
    }
}
