//! The route of a pass: the target asks the leader, which authorises the request and relays the
//! source's data.

use std::{sync::Arc, time::Duration};

use swarm_manager_core::control::volume_source;
use swarm_model::agent_call::VolumePass;

use super::Volumes;
use crate::{
    cluster::Cluster,
    env::{Sabotage, lock, sleep},
    network::HostId,
    storage::volumes::Writes,
};

/// How long the source sends, milliseconds.
const PASS_MS: (u64, u64) = (20, 400);
/// While faults happen, so many passes of a thousand break off, and as many are stalled.
const TROUBLE: u64 = 60;
const STALL_MS: (u64, u64) = (500, 5000);

/// A target's request for a pass.
#[derive(Clone, Debug)]
pub(super) struct Fetch {
    pub(super) pass: VolumePass,
    pub(super) began: Duration,
}

/// What the target gets.
#[derive(Clone, Debug)]
pub(super) struct Stream {
    pub(super) fetch: Fetch,
    /// `None` if the source has sent nothing.
    pub(super) writes: Option<Writes>,
    pub(super) is_whole: bool,
}

/// Runs a pass, and gives its stream to the target, which may no longer wait for it.
pub(super) async fn fetch(cluster: Arc<Cluster>, target: HostId, fetch: Fetch) {
    let (env, mut writes) = (&cluster.env, None);
    let relayed = relay(&cluster, target, &fetch.pass, &mut writes).await;
    let has_trouble = || cluster.is_chaos() && env.chance(TROUBLE);
    let is_whole = relayed.is_some() && !has_trouble();
    if let Some(writes) = writes.as_mut().filter(|_| !is_whole) {
        writes.retain(|_| env.chance(500));
    }
    if has_trouble() {
        sleep(env.millis(STALL_MS.0, STALL_MS.1)).await;
    }
    let target = cluster.host(target);
    if target.has_agent() {
        lock(&target.worker).volumes.receive(Stream {
            fetch,
            writes,
            is_whole,
        });
    }
}

/// `None` if the pass is refused or breaks off. The leader may be one that was deposed.
async fn relay(
    cluster: &Cluster,
    target: HostId,
    pass: &VolumePass,
    sent: &mut Option<Writes>,
) -> Option<()> {
    let (env, network) = (&cluster.env, &cluster.network);
    let managers = cluster.hosts.iter().filter_map(|it| cluster.process(it.id));
    let leaders: Vec<_> = managers.filter(|it| it.leads().is_some()).collect();
    let leader = env.pick(&leaders)?;
    let authorise = || {
        let (store, caller) = (leader.store().read(), &cluster.host(target).node_id);
        let source = volume_source(&store, caller, &pass.name, pass.epoch, pass.is_last).ok()?;
        (cluster.host_of(&source)).filter(|source| leader.is_alive() && source.has_agent())
    };
    network.stream(target, leader.host).await.ok()?;
    cluster.host(leader.host).thawed().await;
    let source = authorise()?;
    network.stream(leader.host, source.id).await.ok()?;
    *sent = Some(lock(&source.worker).volumes.send(pass)?);
    sleep(env.millis(PASS_MS.0, PASS_MS.1)).await;
    network.stream(source.id, leader.host).await.ok()?;
    authorise()?;
    network.stream(leader.host, target).await.ok()
}

impl Volumes {
    /// What the source reads. It refuses other data, and a last pass without its seal.
    fn send(&self, pass: &VolumePass) -> Option<Writes> {
        let copy = self.disk.copies.get(&pass.name)?;
        let stamp = copy.stamp.as_ref().filter(|stamp| stamp.id == pass.id)?;
        let needs_seal = pass.is_last && self.env.sabotage != Some(Sabotage::SealNotAwaited);
        (!needs_seal || stamp.sealed == pass.epoch).then(|| copy.content.visible.clone())
    }
}
