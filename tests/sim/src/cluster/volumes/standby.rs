//! A host's standby copies. A fault can come between any two changes of its disk.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use swarm_agent_core::volumes::standby::{self, Slot, SlotState};
use swarm_manager_core::control::standby_source;
use swarm_model::{
    agent_call::VolumePass,
    types::{CycleFault, Generation, Volume},
    volumes::VolumeFact,
};

use super::Volumes;
use crate::{
    cluster::{Cluster, Host},
    env::{lock, sleep},
    network::HostId,
    storage::volumes::{Content, Writes},
};

const TICK: Duration = Duration::from_millis(300);
/// A step of a cycle, milliseconds. It is shorter than any outage.
const STEP_MS: (u64, u64) = (20, 400);
/// Chance in thousandths that a pass breaks off while faults happen.
const BREAKS: u64 = 100;
/// The size of a write. The loss of one is enough for a source to look wiped.
const WRITE_BYTES: u64 = 1 << 20;

impl Volumes {
    pub(crate) fn good_copy(&self, name: &str) -> Option<Generation> {
        standby::good_copy(name, |name| self.disk.slots(name))
    }

    /// Cleans up and reports. Returns the volume if it has a cycle to this host.
    fn keep_standby(&mut self, name: &str) -> Option<(u64, Volume)> {
        let volume = self.assigned(name);
        while let Some(step) = standby::cleanup(volume.as_ref(), &self.node, &self.disk.slots(name))
        {
            self.trace(name, format_args!("standby {step:?}"));
            self.disk.clean_up(name, step);
        }
        let volume = volume?;
        let is_known = |copy: &Generation| {
            let standby = volume.standby.clone().unwrap_or_default();
            let own = standby.copy.filter(|_| standby.copy_node == self.node);
            own.unwrap_or_default() == *copy && !standby.former.contains(&self.node)
        };
        if let Some(copy) =
            standby::report(&volume, &self.node, self.good_copy(name)).filter(|it| !is_known(it))
        {
            self.report(&volume, VolumeFact::Standby(copy));
        }
        Some((volume.cycle_to(&self.node)?, volume))
    }
}

pub(crate) async fn run(cluster: Arc<Cluster>, host: HostId) {
    let (host, mut ended) = (cluster.host(host), BTreeMap::new());
    loop {
        sleep(TICK).await;
        let names: Vec<String> = lock(&host.worker).volumes.keepers.keys().cloned().collect();
        for name in names {
            if !host.has_agent() {
                ended.clear();
                break;
            }
            let Some((cycle, volume)) = lock(&host.worker).volumes.keep_standby(&name) else {
                continue;
            };
            if ended.insert(name.clone(), cycle) != Some(cycle) {
                copy(&cluster, host, &volume, cycle).await;
                continue;
            }
            let own = &mut lock(&host.worker).volumes;
            let made = own.good_copy(&name).filter(|it| it.cycle == cycle);
            let error = if made.is_some() { "" } else { "it broke off" }.to_owned();
            // Every third failure stands for a full disk.
            let fault = if made.is_none() && cycle % 3 == 0 {
                CycleFault::TargetFull
            } else {
                CycleFault::Other
            };
            for fact in made
                .map(VolumeFact::Standby)
                .into_iter()
                .chain([VolumeFact::CycleEnded {
                    cycle,
                    error,
                    fault,
                }])
            {
                own.report(&volume, fact);
            }
        }
    }
}

async fn copy(cluster: &Cluster, host: &Host, volume: &Volume, cycle: u64) -> Option<()> {
    let (env, name) = (&cluster.env, &volume.name);
    let good = lock(&host.worker).volumes.good_copy(name);
    good.as_ref()
        .is_none_or(|it| it.cycle != cycle)
        .then_some(())?;
    let slot = standby::spare_slot(&lock(&host.worker).volumes.disk.slots(name), good.as_ref());
    let edit = |slot, change: &dyn Fn(&mut (Slot, Content))| {
        lock(&host.worker)
            .volumes
            .disk
            .standby
            .get_mut(&(name.clone(), slot))
            .map(change)
    };
    let pause = || async {
        sleep(env.millis(STEP_MS.0, STEP_MS.1)).await;
        host.has_agent().then_some(())
    };
    let mut generation = Generation {
        id: volume.id.clone(),
        cycle,
        group: vec![name.clone()],
        ..Generation::default()
    };
    lock(&host.worker)
        .volumes
        .disk
        .standby
        .entry((name.clone(), slot))
        .or_default()
        .0 = Slot {
        generation: generation.clone(),
        ..Slot::default()
    };
    for is_last in [false, true] {
        let pass = VolumePass {
            cycle,
            is_last,
            ..VolumePass::of(volume)
        };
        let writes = fetch(cluster, host, &pass)
            .await
            .filter(|_| host.has_agent())?;
        let torn = writes.iter().copied().filter(|_| env.chance(500)).collect();
        edit(slot, &|it| it.1.mirror(&torn))?;
        pause()
            .await
            .filter(|()| !(cluster.is_chaos() && env.chance(BREAKS)))?;
        edit(slot, &|it| {
            it.1.mirror(if is_last { &writes } else { &torn });
        })?;
        edit(slot, &|it| it.1.sync())?;
        (generation.frozen_at, generation.bytes) = (host.now(), writes.len() as u64 * WRITE_BYTES);
    }
    standby::check_not_wiped(volume, good.as_ref(), &generation).ok()?;
    edit(slot, &|it| {
        (it.0.state, it.0.generation) = (SlotState::Complete, generation.clone());
    })?;
    pause().await?;
    edit(1 - slot, &|it| {
        it.0.state = it.0.state.min(SlotState::Superseded);
    })
}

async fn fetch(cluster: &Cluster, target: &Host, pass: &VolumePass) -> Option<Writes> {
    let (leader, network) = (cluster.leader()?, &cluster.network);
    network.stream(target.id, leader.host).await.ok()?;
    let source = standby_source(&leader.store().read(), &target.node_id, pass).ok()?;
    let source = cluster.host_of(&source)?;
    network
        .stream(leader.host, source.id)
        .await
        .ok()
        .filter(|()| source.has_agent())?;
    let writes = {
        let worker = lock(&source.worker);
        let copy = worker.volumes.disk.copies.get(&pass.name)?;
        (copy.stamp.as_ref()?.data() == Some(&pass.id)).then(|| copy.content.visible.clone())?
    };
    if pass.is_last {
        lock(&cluster.history.inner)
            .scheduling
            .promises
            .standby
            .note_freeze(&pass.name, &writes);
    }
    network
        .stream(source.id, target.id)
        .await
        .ok()
        .map(|()| writes)
}
