//! The reports of the nodes with a standby copy.

use alloc::string::String;

use swarm_model::{
    id::NodeId,
    limits::{highest_plausible_epoch, sanitize},
    store::{Draft, size_of},
    types::{CycleFault, Volume},
    volumes::{VolumeFact, VolumeReport},
};

use super::edit;

/// A report travels through the Raft log, so a node must not make it large.
const MAX_COPY_BYTES: usize = 64 * 1024;

/// Applies a node's report, if it is about a standby.
pub(crate) fn take_report(draft: &mut Draft<'_>, node: &NodeId, report: &VolumeReport) {
    let is_current = |it: &&Volume| it.id == report.id && it.epoch == report.epoch;
    if let VolumeFact::Watched(watch) = report.fact {
        let volume = draft.volume(&report.name).filter(is_current);
        if let Some(volume) = volume.filter(|volume| volume.node == *node && volume.is_watched()) {
            let watch = Some(watch);
            draft.put_volume(Volume {
                watch,
                ..volume.clone()
            });
        }
        return;
    }

    let standby = draft
        .volume(&report.name)
        .filter(is_current)
        .and_then(|it| it.standby.as_ref());
    let Some(standby) = standby.filter(|it| it.nodes().any(|id| id == node)) else {
        return;
    };
    if let VolumeFact::CycleEnded {
        cycle,
        error,
        fault,
    } = &report.fact
        && standby.node == *node
    {
        end_cycle(draft, &standby.group.clone(), *cycle, error, *fault);
    } else if let VolumeFact::Standby(copy) = &report.fact
        && size_of(copy) <= MAX_COPY_BYTES
        && copy.cycle <= standby.cycle.max(highest_plausible_epoch(draft.now()))
    {
        edit(draft, &report.name, |it| {
            let is_newer = copy.cycle > it.copy.as_ref().map_or(0, |known| known.cycle);
            if is_newer || it.copy_node == *node {
                it.copy = Some(copy.clone()).filter(|copy| copy.cycle != 0);
                it.copy_node = node.clone();
            }
            it.former.retain(|id| id != node || copy.cycle != 0);
        });
    }
}

/// Ends a cycle for those volumes of its group that still have it.
pub(super) fn end_cycle(
    draft: &mut Draft<'_>,
    group: &[String],
    cycle: u64,
    error: &str,
    fault: CycleFault,
) {
    let now = draft.now();
    for name in group {
        if draft
            .volume(name)
            .and_then(|it| it.standby.as_ref()?.running())
            != Some(cycle)
        {
            continue;
        }
        edit(draft, name, |it| {
            (it.ended, it.error) = (cycle, error.into());
            sanitize(&mut it.error);
            it.is_forced &= it.is_requested;
            it.looks_wiped = fault == CycleFault::SourceWiped;
            it.full_nodes.retain(|id| *id != it.node);
            if fault == CycleFault::TargetFull {
                it.full_nodes.push(it.node.clone());
            }
            if it.copy.as_ref().is_some_and(|copy| copy.cycle == cycle) {
                it.failures = 0;
                it.full_nodes.clear();
            } else {
                (it.failures, it.failed_at) = (it.failures.saturating_add(1), now);
            }
        });
    }
}
