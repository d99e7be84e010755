//! The home's side of a cycle. The request for the frozen pass of a group's first volume freezes
//! the writers of all, and takes a snapshot of each. Nothing is sent before the thaw.

use std::{collections::BTreeMap, io::Write, path::Path, time::Duration};

use anyhow::Context as _;
use swarm_agent_core::volumes::standby::FrozenCycles;
use swarm_agent_executor::{
    VolumeDisk,
    copier::{self, Snapshot},
};
use swarm_model::{
    agent_call::VolumePass,
    types::{Standby, Volume},
};
use tokio::{runtime::Handle, time::timeout};

use super::{
    super::{
        Volumes,
        freeze::{Indexes, LivePass, check_room, data_of, freeze},
        lock,
    },
    header::Header,
};
use crate::worker::WorkerContext;

/// The target's assignments may arrive before the home's.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);

/// The home's state between passes, by volume.
#[derive(Debug, Default)]
pub(super) struct Source {
    indexes: BTreeMap<String, Indexes>,
    live: BTreeMap<String, (u64, LivePass)>,
    frozen: BTreeMap<String, (u64, Header, Snapshot)>,
    frozen_cycles: FrozenCycles,
}

/// Sends a pass of a cycle. Blocks.
pub(crate) fn send_to_standby(
    host: &WorkerContext,
    run_dir: &Path,
    pass: &VolumePass,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let record = Handle::current().block_on(record(&host.volumes, pass));
    let standby = record.context("the home does not know this cycle")?;
    let mut source = lock(&host.volumes.standbys.source);
    if !pass.is_last {
        return source.send_live(&host.volumes.disk, pass, out);
    }
    if standby.group.first() == Some(&pass.name) {
        let admitted = source.frozen_cycles.admit(&pass.name, pass.cycle);
        admitted.map_err(anyhow::Error::msg)?;
        source.freeze(host, run_dir, &standby)?;
    }
    let frozen = source
        .frozen
        .remove(&pass.name)
        .filter(|it| it.0 == pass.cycle);
    let (_, header, snapshot) = frozen.context("its agent has restarted during the copy")?;
    header.write(out)?;
    Ok(snapshot.send(out)?)
}

async fn record(volumes: &Volumes, pass: &VolumePass) -> Option<Standby> {
    let is_behind =
        |it: &Volume| it.standby.as_ref().and_then(Standby::running) != Some(pass.cycle);
    let assigned = volumes.assigned(&pass.name)?;
    timeout(RECORD_TIMEOUT, assigned.until_not(is_behind))
        .await
        .ok()?;
    let volume = Some(volumes.info(&pass.name)?.volume);
    volume
        .filter(|it| !is_behind(it) && it.id == pass.id && it.node == volumes.node)?
        .standby
}

/// Frees what an ended cycle or a former home has left, unless a pass is under way.
pub(super) fn tidy(volumes: &Volumes, name: &str, volume: Option<&Volume>) -> anyhow::Result<()> {
    let Ok(mut source) = volumes.standbys.source.try_lock() else {
        return Ok(());
    };
    let standby = volume
        .filter(|it| it.node == volumes.node)
        .and_then(|it| it.standby.as_ref());
    let ended = standby.map_or(u64::MAX, |it| it.ended);
    source
        .frozen
        .retain(|other, it| other != name || it.0 > ended);
    source
        .live
        .retain(|other, it| other != name || it.0 > ended);
    if standby.is_none() {
        source.indexes.remove(name);
        source.frozen_cycles.forget(name);
        volumes.disk.forget_standby_indexes(name)?;
    }
    Ok(())
}

impl Source {
    fn send_live(
        &mut self,
        disk: &VolumeDisk,
        pass: &VolumePass,
        out: &mut dyn Write,
    ) -> anyhow::Result<()> {
        let name = &pass.name;
        self.frozen.clear();
        self.live.remove(name);
        let volume = data_of(disk, name, &pass.id)?;
        check_room(disk, 0, 0)?;
        Header {
            bytes: copier::uncompressed_bytes(&volume.mountpoint),
            ..Header::default()
        }
        .write(out)?;
        let index = disk.standby_index(name, pass.slot)?;
        let indexes = self.indexes.entry(name.clone()).or_default();
        let live = LivePass::send(volume, index, (indexes, pass.base), out)?;
        self.live.insert(name.clone(), (pass.cycle, live));
        Ok(())
    }

    fn freeze(
        &mut self,
        host: &WorkerContext,
        run_dir: &Path,
        standby: &Standby,
    ) -> anyhow::Result<()> {
        let passes = standby.group.iter().map(|name| {
            let live = self.live.remove(name);
            live.filter(|it| it.0 == standby.cycle).map(|it| it.1)
        });
        let passes: Vec<LivePass> = passes
            .collect::<Option<_>>()
            .context("its agent has restarted during the copy")?;
        let taken = freeze(host, run_dir, &passes, standby.max_freeze)?;
        for (pass, (frozen, snapshot)) in passes.into_iter().zip(taken) {
            let header = Header {
                labels: pass.volume.labels,
                frozen,
                ..Header::default()
            };
            (self.frozen).insert(pass.volume.name, (standby.cycle, header, snapshot));
        }
        Ok(())
    }
}
