//! The node's part in standby copies. `cycle` is the target's side, `source` the home's,
//! `header` what precedes each pass, and `integrity` finds damaged copies.
//! [`swarm_agent_core::volumes::standby`] decides.

mod cycle;
mod header;
mod integrity;
mod source;

use std::sync::Mutex;

use swarm_agent_core::volumes::standby;
use swarm_agent_executor::KeyedLock;
use swarm_model::{
    types::{CycleFault, Volume},
    volumes::VolumeFact,
};
use tokio::task::block_in_place;
use tracing::warn;

use super::Assigned;
use crate::worker::WorkerContext;
pub(crate) use integrity::check_standby;
pub(crate) use source::send_to_standby;

/// The state that the keepers of all volumes share.
#[derive(Debug, Default)]
pub(super) struct Standbys {
    /// By volume. Held while its slots are written.
    writing: KeyedLock,
    /// Held during a pass. That of a call that has ended may still run.
    source: Mutex<source::Source>,
}

/// The part of a volume's keeper that concerns its standby.
#[derive(Default)]
pub(super) struct StandbyKeeper {
    reported: Option<VolumeFact>,
    /// The last cycle that this agent has run, and its error.
    ended: (u64, String, CycleFault),
}

impl StandbyKeeper {
    pub(super) fn forget_reports(&mut self) {
        self.reported = None;
    }

    pub(super) async fn step(&mut self, host: &WorkerContext, assigned: &Assigned) {
        if let Err(error) = self.follow(host, assigned).await {
            let (volume, error) = (&assigned.name, format!("{error:#}"));
            warn!(
                volume,
                error, "cannot make a standby copy follow its record; retrying"
            );
        }
    }

    async fn follow(&mut self, host: &WorkerContext, assigned: &Assigned) -> anyhow::Result<()> {
        let (volumes, name) = (&host.volumes, &assigned.name);
        let volume = volumes.info(name).map(|it| it.volume);
        block_in_place(|| source::tidy(volumes, name, volume.as_ref()))?;
        if let Some(volume) = &volume
            && let Some(cycle) = volume.cycle_to(&volumes.node)
        {
            return self.lead_cycle(host, assigned, volume, cycle).await;
        }
        let _writing = volumes.standbys.writing.lock(name).await;
        block_in_place(|| clean_up(host, name))?;
        let Some(volume) = volume.filter(|it| it.standby.is_some()) else {
            return Ok(());
        };
        let good = block_in_place(|| volumes.disk.good_copy(name))?;
        if let Some(fact) = standby::report(&volume, &volumes.node, good).map(VolumeFact::Standby)
            && self.reported.replace(fact.clone()).as_ref() != Some(&fact)
        {
            volumes.report(&volume, fact);
        }
        Ok(())
    }

    /// The keeper of a group's first volume runs the cycle, once, and reports for all.
    async fn lead_cycle(
        &mut self,
        host: &WorkerContext,
        assigned: &Assigned,
        volume: &Volume,
        cycle: u64,
    ) -> anyhow::Result<()> {
        let (volumes, group) = (
            &host.volumes,
            volume.standby.as_ref().map_or(&[][..], |it| &it.group),
        );
        if group.first() != Some(&volume.name) {
            return Ok(());
        }
        if self.ended.0 != cycle {
            let failure = cycle::run(host, assigned, group, cycle).await.err();
            let fault = failure.as_ref().map(|error| cycle::fault(host, error));
            let error = failure.map(|error| format!("{error:#}"));
            if let Some(error) = &error {
                warn!(volume = volume.name, error, "a standby's cycle has failed");
            }
            self.ended = (cycle, error.unwrap_or_default(), fault.unwrap_or_default());
        }
        for member in group
            .iter()
            .filter_map(|name| volumes.info(name))
            .map(|it| it.volume)
        {
            let good = block_in_place(|| volumes.disk.good_copy(&member.name))
                .ok()
                .flatten();
            if let Some(good) = good.filter(|it| it.id == member.id) {
                volumes.report(&member, VolumeFact::Standby(good));
            }
        }
        let (_, error, fault) = self.ended.clone();
        volumes.report(
            volume,
            VolumeFact::CycleEnded {
                cycle,
                error,
                fault,
            },
        );
        Ok(())
    }
}

/// Gives up the slots that the present record has no use for. The caller holds their lock.
fn clean_up(host: &WorkerContext, name: &str) -> anyhow::Result<()> {
    let (volumes, info) = (&host.volumes, host.volumes.info(name));
    let volume = info.as_ref().map(|it| &it.volume);
    while let Some(step) = standby::cleanup(volume, &volumes.node, &volumes.disk.slots(name)?) {
        volumes.disk.clean_up(name, step)?;
    }
    Ok(())
}
