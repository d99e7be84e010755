//! The route of a pass: the target asks the leader, which authorises the request and relays it to the
//! keeper of the source, and that one's stream back.

use std::{sync::Arc, time::Duration};

use swarm_agent_core::volumes::keeper::{
    CopyError, Destination, Event, Frozen, JobId, Outcome, Passed,
};
use swarm_manager_core::control::{standby_source, volume_source};
use swarm_model::agent_call::VolumePass;

use super::Volumes;
use crate::{
    cluster::{Cluster, Host},
    env::{Sabotage, lock, sleep},
    network::HostId,
    storage::volumes::{Content, WRITE_BYTES, Writes},
};

/// How long the source sends, milliseconds.
const PASS_MS: (u64, u64) = (20, 400);
/// While faults happen, so many passes of a thousand break off, and as many are stalled.
const TROUBLE: u64 = 60;
const STALL_MS: (u64, u64) = (500, 5000);
/// Chance, in thousandths, that a broken pass of a cycle has met a full disk.
const FULL_DISK: u64 = 330;
/// The time between two looks at the source's reply.
const REPLY_POLL: Duration = Duration::from_millis(50);

/// A target's request for a pass.
#[derive(Clone, Debug)]
pub(super) struct Fetch {
    incarnation: u64,
    job: JobId,
    pub(super) destination: Destination,
    pub(super) pass: VolumePass,
}

/// A pass as the copier sends it.
#[derive(Clone, Debug)]
pub(super) struct Stream {
    /// The copier's number of the pass.
    pub(super) pass: u64,
    /// The content of the source.
    pub(super) writes: Writes,
    /// The content that the source takes the destination to have. Only the difference is sent.
    pub(super) base: Option<Writes>,
}

impl Stream {
    /// A destination that is not as the base says ends up different from the source.
    pub(super) fn write_to(&self, content: &mut Content) {
        let Some(base) = &self.base else {
            return content.mirror(&self.writes);
        };
        let kept = &content.visible - &(base - &self.writes);
        content.mirror(&(&kept | &(&self.writes - base)));
    }

    pub(super) fn outcome(&self, frozen: Option<Frozen>) -> Outcome {
        let files = self.writes.len() as u64;
        Outcome::Passed(Passed {
            id: self.pass,
            bytes: files * WRITE_BYTES,
            files,
            frozen,
        })
    }
}

/// The end of a pass at its target.
struct Arrival {
    /// `None` if the source has sent nothing.
    sent: Option<(Option<Frozen>, Stream)>,
    is_whole: bool,
}

/// Runs a pass, and gives its stream to the target, which may no longer wait for it.
pub(super) async fn fetch(cluster: Arc<Cluster>, target: HostId, fetch: Fetch) {
    let env = &cluster.env;
    let has_trouble = || cluster.is_chaos() && env.chance(TROUBLE);

    let mut sent = None;
    let relayed = relay(&cluster, target, &fetch.pass, &mut sent).await;
    let is_whole = relayed.is_some() && !has_trouble();
    if has_trouble() {
        sleep(env.millis(STALL_MS.0, STALL_MS.1)).await;
    }

    let target = cluster.host(target);
    if target.has_agent() {
        let arrival = Arrival { sent, is_whole };
        lock(&target.worker).volumes.receive(fetch, arrival);
    }
}

/// `None` if the pass is refused or breaks off. The leader may be one that was deposed.
async fn relay(
    cluster: &Cluster,
    target: HostId,
    pass: &VolumePass,
    sent: &mut Option<(Option<Frozen>, Stream)>,
) -> Option<()> {
    let env = &cluster.env;
    let network = &cluster.network;
    let managers = cluster
        .hosts
        .iter()
        .filter_map(|host| cluster.process(host.id));
    let leaders: Vec<_> = managers
        .filter(|manager| manager.leads().is_some())
        .collect();
    let leader = env.pick(&leaders)?;

    let authorise = || {
        let store = leader.store().read();
        let caller = &cluster.host(target).node_id;
        let source = match pass.cycle {
            0 => volume_source(&store, caller, &pass.name, pass.epoch, pass.is_last),
            _ => standby_source(&store, caller, pass),
        };
        let source = cluster.host_of(&source.ok()?);
        source.filter(|source| leader.is_alive() && source.has_agent())
    };
    network.stream(target, leader.host).await.ok()?;
    cluster.host(leader.host).thawed().await;
    let source = authorise()?;

    network.stream(leader.host, source.id).await.ok()?;
    *sent = Some(ask(source, pass).await?);
    sleep(env.millis(PASS_MS.0, PASS_MS.1)).await;
    network.stream(source.id, leader.host).await.ok()?;
    authorise()?;
    network.stream(leader.host, target).await.ok()
}

/// Asks the keeper of the source for a pass. `None` if that refuses, or its agent ends.
async fn ask(source: &Host, pass: &VolumePass) -> Option<(Option<Frozen>, Stream)> {
    if !source.has_agent() {
        return None;
    }
    let (request, incarnation) = {
        let volumes = &mut lock(&source.worker).volumes;
        let request = volumes.next_request();
        volumes.step(Event::PassRequested(request, pass.clone()));
        volumes.work();
        (request, volumes.incarnation)
    };

    loop {
        {
            let volumes = &mut lock(&source.worker).volumes;
            if volumes.incarnation != incarnation {
                return None;
            }
            if let Some(result) = volumes.agent.sent.remove(&request) {
                let stream = volumes.agent.streams.remove(&request);
                return stream.filter(|_| result.is_ok());
            }
        }
        sleep(REPLY_POLL).await;
    }
}

impl Volumes {
    pub(super) fn begin_fetch(&mut self, job: JobId, destination: Destination, pass: VolumePass) {
        let fetch = Fetch {
            incarnation: self.incarnation,
            job,
            destination,
            pass,
        };
        self.agent.fetching.insert(job);
        self.fetches.push(fetch);
    }

    /// Closes the connection of a pass. Other jobs end by themselves within a tick.
    pub(super) fn cancel(&mut self, job: JobId) {
        if self.agent.fetching.remove(&job) {
            self.agent.cancelled.push(job);
        }
    }

    /// Tells the keeper that the cancelled passes have ended.
    pub(super) fn finish_cancelled(&mut self) {
        for job in std::mem::take(&mut self.agent.cancelled) {
            let error = CopyError::Source {
                reason: CopyError::Cancelled.to_string(),
                has_begun: false,
            };
            self.step(Event::Finished(job, Err(error)));
        }
    }

    /// Writes a stream into its destination, if its job still runs.
    fn receive(&mut self, fetch: Fetch, arrival: Arrival) {
        if fetch.incarnation != self.incarnation {
            return;
        }
        if !self.agent.fetching.remove(&fetch.job) {
            if let Some((_, stream)) = arrival.sent
                && self.env.sabotage == Some(Sabotage::OldStreamTaken)
            {
                self.agent.uncancelled.push((fetch, stream));
            }
            return;
        }

        let is_whole = arrival.is_whole;
        self.trace(
            &fetch.pass.name,
            format_args!("ends a pass, whole: {is_whole}"),
        );
        let result = self.write_stream(&fetch, arrival);
        self.step(Event::Finished(fetch.job, result));
    }

    /// A pass that breaks off leaves a part of the writes.
    fn write_stream(&mut self, fetch: &Fetch, arrival: Arrival) -> Result<Outcome, CopyError> {
        let broken = |has_begun| CopyError::Source {
            reason: "it broke off".to_owned(),
            has_begun,
        };
        let (frozen, stream) = arrival.sent.ok_or_else(|| broken(false))?;
        let content = self.disk.content(&fetch.pass.name, fetch.destination);
        let content = content.ok_or_else(|| CopyError::Node("the directory is gone".to_owned()))?;

        stream.write_to(content);
        if arrival.is_whole {
            return Ok(stream.outcome(frozen));
        }

        let mut torn = content.visible.clone();
        torn.retain(|_| self.env.chance(500));
        content.mirror(&torn);
        if fetch.pass.cycle != 0 && self.env.chance(FULL_DISK) {
            return Err(CopyError::DiskFull("the disk is full".to_owned()));
        }
        Err(broken(true))
    }
}
