//! The target's side of a cycle: live passes into each volume's spare slot, then the frozen pass.

use std::{
    collections::BTreeMap,
    io::{self, Read},
    time::Instant,
};

use anyhow::{Context as _, anyhow};
use swarm_agent_core::volumes::standby::{
    Slot, SlotState, check_not_wiped, is_journal, numbered, spare_slot,
};
use swarm_agent_executor::copier;
use swarm_model::{
    agent_call::VolumePass,
    assignments::VolumeInfo,
    types::{CycleFault, Generation, Labels},
};
use tokio::task::block_in_place;
use tracing::info;

use super::{
    super::{
        Assigned,
        freeze::check_room,
        pass::{has_converged, pull},
    },
    clean_up,
    header::Header,
    integrity::{durable_fingerprint, mark_damaged},
};
use crate::worker::{WorkerContext, runner::pull_image};

struct Cycle<'a> {
    host: &'a WorkerContext,
    /// The first volume, whose record cancels the cycle.
    first: &'a Assigned,
    group: &'a [String],
    number: u64,
}

/// One volume of the group.
struct Member {
    info: VolumeInfo,
    good: Option<Generation>,
    /// The spare slot, and its mark.
    slot: u8,
    mark: Slot,
    labels: Labels,
}

/// The refusal of a source that looks wiped.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct SourceWiped(String);

/// Classifies the error of a cycle. The home's errors arrive as text, so an I/O error is this node's.
pub(super) fn fault(host: &WorkerContext, error: &anyhow::Error) -> CycleFault {
    let is_full = |it: &io::Error| {
        matches!(
            it.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    };
    let reserve = check_room(&host.volumes.disk, 0, 0).err();
    let causes = error
        .chain()
        .filter_map(|it| it.downcast_ref::<io::Error>());
    if error.is::<SourceWiped>() {
        CycleFault::SourceWiped
    } else if causes.chain(&reserve).any(is_full) {
        CycleFault::TargetFull
    } else {
        CycleFault::Other
    }
}

/// The copy may be complete in spite of an error, if only an image is missing.
pub(super) async fn run(
    host: &WorkerContext,
    first: &Assigned,
    group: &[String],
    number: u64,
) -> anyhow::Result<()> {
    let cycle = Cycle {
        host,
        first,
        group,
        number,
    };
    let (mut members, mut locks) = (Vec::new(), Vec::new());
    for name in group {
        locks.push(host.volumes.standbys.writing.lock(name).await);
        block_in_place(|| mark_damaged(&host.volumes, name, |_| true)).context(cycle.here())?;
    }
    for name in group {
        members.push(block_in_place(|| cycle.member(name)).context(cycle.here())?);
    }
    // An agent that has restarted may have completed it already.
    if members
        .iter()
        .any(|it| it.good.as_ref().is_none_or(|good| good.cycle != number))
    {
        let copied = cycle.copy(&mut members).await;
        let close = |it| cycle.close(it, copied.is_ok());
        let closed = block_in_place(|| members.iter_mut().try_for_each(close));
        copied?;
        closed.context(cycle.here())?;
    }
    block_in_place(|| cycle.supersede()).context(cycle.here())?;
    drop(locks);
    cycle.pull_images(&members).await
}

impl Cycle<'_> {
    fn here(&self) -> String {
        self.host.description.hostname.clone()
    }

    async fn cancelled(&self) {
        let node = &self.host.volumes.node;
        self.first
            .until_not(|it| it.cycle_to(node) == Some(self.number))
            .await;
    }

    /// Runs at every cycle, because an image may have been removed since the last one.
    async fn pull_images(&self, members: &[Member]) -> anyhow::Result<()> {
        let tasks = members.iter().flat_map(|it| &it.info.tasks);
        let by_image: BTreeMap<_, _> = tasks.map(|it| (&it.spec.container.image, it)).collect();
        for task in by_image.into_values() {
            let pulled = tokio::select! {
                pulled = pull_image(self.host, task) => pulled,
                () = self.cancelled() => break,
            };
            pulled.with_context(|| {
                format!("{} cannot get the image of {}", self.here(), task.name())
            })?;
        }
        Ok(())
    }

    fn member(&self, name: &str) -> anyhow::Result<Member> {
        let volumes = &self.host.volumes;
        let is_current = |it: &VolumeInfo| it.volume.cycle_to(&volumes.node) == Some(self.number);
        let info = volumes
            .info(name)
            .filter(is_current)
            .context("the copy was cancelled")?;
        clean_up(self.host, name)?;
        let (slots, good) = (volumes.disk.slots(name)?, volumes.disk.good_copy(name)?);
        let slot = spare_slot(&slots, good.as_ref());
        let mark = Slot {
            state: SlotState::Incomplete,
            base: slots[usize::from(slot)]
                .as_ref()
                .map_or(0, Slot::checked_base),
            fingerprint: None,
            generation: Generation {
                id: info.volume.id.clone(),
                cycle: self.number,
                group: self.group.to_vec(),
                arrived: info.volume.arrived,
                ..Generation::default()
            },
        };
        Ok(Member {
            info,
            good,
            slot,
            mark,
            labels: Labels::new(),
        })
    }

    async fn copy(&self, members: &mut [Member]) -> anyhow::Result<()> {
        let mut rounds = Vec::new();
        while !has_converged(&rounds) {
            let began = Instant::now();
            for member in &mut *members {
                self.pass(member, false).await?;
            }
            rounds.push(began.elapsed());
        }
        for member in &mut *members {
            self.pass(member, true).await?;
            let (volume, new) = (&member.info.volume, &mut member.mark.generation);
            let data = self
                .host
                .volumes
                .disk
                .slot_data(&volume.name, member.slot)?;
            new.journal_bytes = block_in_place(|| copier::named_bytes(&data, is_journal));
            check_not_wiped(volume, member.good.as_ref(), new).map_err(SourceWiped)?;
        }
        Ok(())
    }

    async fn pass(&self, member: &mut Member, is_last: bool) -> anyhow::Result<()> {
        let (volume, disk) = (&member.info.volume, &self.host.volumes.disk);
        let (cycle, slot, base) = (
            self.number,
            member.slot,
            std::mem::take(&mut member.mark.base),
        );
        let mut pass = VolumePass {
            base,
            is_last,
            cycle,
            slot,
            ..VolumePass::of(volume)
        };
        let save = |mark: &Slot| {
            block_in_place(|| disk.mark_slot(&volume.name, slot, mark)).context(self.here())
        };
        let (data, both, disk) = (
            save(&member.mark)?,
            disk.standby(&volume.name)?,
            disk.clone(),
        );
        let receive = move |input: &mut dyn Read| {
            let header = Header::read(input)?;
            check_room(&disk, header.bytes, copier::allocated_bytes(&both))?;
            let summary = copier::receive(&data, input, &mut |_| check_room(&disk, 0, 0))?;
            Ok((header, summary))
        };
        let pulled = pull(self.host, &mut pass, self.cancelled(), receive)
            .await
            .context(self.here())?;
        member.mark.base = pulled.as_ref().map_or(pass.base, |(_, summary)| summary.id);
        save(&member.mark)?;
        let (Header { frozen, labels, .. }, summary) =
            pulled.map_err(|failure| anyhow!("{}: {failure}", volume.hostname))?;
        let new = &mut member.mark.generation;
        (new.frozen_at, new.freeze, new.directory) =
            (frozen.frozen_at, frozen.freeze, frozen.directory);
        (new.bytes, new.files, member.labels) = (summary.total_bytes, summary.files, labels);
        Ok(())
    }

    /// Writes the last mark of a cycle. After a failure, the next cycle builds on the whole passes.
    fn close(&self, member: &mut Member, is_complete: bool) -> anyhow::Result<()> {
        let (disk, volume) = (&self.host.volumes.disk, &member.info.volume.name);
        if !is_complete && member.mark.base == 0 {
            return Ok(());
        }
        member.mark.fingerprint = Some(durable_fingerprint(disk, volume, member.slot)?);
        if !is_complete {
            disk.mark_slot(volume, member.slot, &member.mark)?;
            return Ok(());
        }
        disk.label_slot(volume, member.slot, std::mem::take(&mut member.labels))?;
        member.mark.state = SlotState::Complete;
        disk.mark_slot(volume, member.slot, &member.mark)?;
        let Generation { bytes, freeze, .. } = member.mark.generation;
        info!(volume, bytes, ?freeze, "the standby copy is renewed");
        Ok(())
    }

    fn supersede(&self) -> anyhow::Result<()> {
        let volumes = &self.host.volumes;
        for assigned in self.group.iter().filter_map(|name| volumes.assigned(name)) {
            // A promotion must not take a slot away between the read and the write.
            let (_disk, name) = (assigned.disk.blocking_lock(), &assigned.name);
            for (number, slot) in numbered(&volumes.disk.slots(name)?) {
                if slot.state == SlotState::Complete && slot.generation.cycle != self.number {
                    let mark = Slot {
                        state: SlotState::Superseded,
                        ..slot.clone()
                    };
                    volumes.disk.mark_slot(name, number, &mark)?;
                }
            }
        }
        Ok(())
    }
}
