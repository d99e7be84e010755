//! The target of a move: pulls pass after pass into the staging directory.

use std::time::Duration;

use swarm_agent_core::volumes::Incoming;
use swarm_model::{agent_call::VolumePass, types::Volume, volumes::VolumeFact};

use super::{
    Volumes,
    source::{Fetch, Stream},
};
use crate::{
    env::{Sabotage, elapsed},
    storage::volumes::{Content, Staging},
};

/// Passes that may break off in a row.
const MAX_FAILURES: u32 = 12;
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// The passes before the tasks may stop.
const PASSES: u32 = 2;
/// The time between two passes while other volumes of the group are still copied.
const IDLE: Duration = Duration::from_secs(10);

/// One epoch of a move to this node.
#[derive(Debug, Default)]
pub(super) struct Transfer {
    pub(super) epoch: u64,
    /// When the running pass was requested, which also identifies its connection.
    running: Option<Duration>,
    passes: u32,
    failures: u32,
    /// When the last pass ended, and how long it took, if the tasks may stop.
    converged: Option<(Duration, Duration)>,
    pub(super) last_stream: Option<Stream>,
}

impl Transfer {
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_none()
    }

    /// Ends the running pass, and returns the pause before the next step.
    fn end_pass(&mut self, stream: &Stream) -> Duration {
        let took = elapsed().saturating_sub(stream.fetch.began);
        self.running = None;
        if !stream.is_whole {
            (self.passes, self.converged) = (0, None);
            self.failures += 1;
            return MAX_PAUSE.min(FIRST_PAUSE * 2_u32.pow(self.failures - 1));
        }
        (self.passes, self.failures) = (self.passes + 1, 0);
        self.converged = (self.passes >= PASSES).then(|| (elapsed(), took));
        self.last_stream = Some(stream.clone());
        Duration::ZERO
    }
}

impl Volumes {
    /// Begins a pass if one is due, and returns the pause before the next step.
    pub(super) fn advance(&mut self, volume: &Volume, is_last: bool) -> Duration {
        let (name, id, epoch) = (volume.name.clone(), volume.id.clone(), volume.epoch);
        let keeper = self.keepers.entry(name.clone()).or_default();
        if keeper.transfer.is_none() && self.disk.is_mounted(&name) {
            return self.fail(volume, "a container has the volume");
        }
        let transfer = keeper.transfer.get_or_insert_default();
        transfer.epoch = epoch;
        if transfer.failures >= MAX_FAILURES {
            return self.fail(volume, "cannot read from the source");
        }
        let fresh = (transfer.converged).filter(|(at, _)| !is_last && elapsed() < *at + IDLE);
        if let Some((_, took)) = fresh {
            self.report(volume, VolumeFact::Copied(took));
            return IDLE;
        }
        let began = *transfer.running.insert(elapsed());
        let staging = self.disk.staging.entry(name.clone());
        staging.or_insert_with(|| Staging {
            incoming: Incoming {
                id: id.clone(),
                epoch,
                is_complete: false,
            },
            content: Content::default(),
        });
        let pass = VolumePass {
            name,
            id,
            epoch,
            is_last,
            ..VolumePass::default()
        };
        self.fetches.push(Fetch { pass, began });
        Duration::ZERO
    }

    /// Writes a stream into the staging directory, if it is the one that the transfer waits for.
    pub(super) fn receive(&mut self, stream: Stream) {
        let (pass, sabotage) = (&stream.fetch.pass, self.env.sabotage);
        let keeper = self.keepers.get_mut(&pass.name);
        let Some((keeper, staging)) = keeper.zip(self.disk.staging.get_mut(&pass.name)) else {
            return;
        };
        let Some(transfer) = &mut keeper.transfer else {
            return;
        };
        let is_current = transfer.epoch == pass.epoch;
        let is_awaited = is_current && transfer.running == Some(stream.fetch.began);
        let is_taken = is_awaited || (!is_current && sabotage == Some(Sabotage::OldStreamTaken));
        if let Some(writes) = stream.writes.as_ref().filter(|_| is_taken) {
            staging.content.mirror(writes);
        }
        if !is_awaited {
            return;
        }
        keeper.due = elapsed() + transfer.end_pass(&stream);
        if stream.is_whole && pass.is_last {
            if sabotage != Some(Sabotage::CopyNotSynced) {
                staging.content.sync();
            }
            staging.incoming.is_complete = true;
        }
        let (name, is_whole) = (stream.fetch.pass.name, stream.is_whole);
        self.trace(&name, format_args!("ends a pass, whole: {is_whole}"));
    }
}
