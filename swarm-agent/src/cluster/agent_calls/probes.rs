//! This node's part in a network test; `swarm_manager_core::network_test` decides.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, bail};
use futures::future::{Fuse, FusedFuture as _, FutureExt as _, join};
use swarm_abi::{maps::DropCount, verdict::DropReason};
use swarm_agent_core::network_test::{Fixture, Prober, ROUND};
use swarm_agent_datapath::DataPath;
use swarm_model::agent_call::{
    CallInput, LostBurst, ProbeLink, ProbeObservations, ProbeRequest, ReplyItem,
};
use swarm_proto::client::ReplySender;
use tokio::{
    sync::{Semaphore, mpsc},
    task::spawn_blocking,
    time::{Instant, MissedTickBehavior, interval, timeout},
};

use crate::{
    config::Options,
    network::{Network, probes::Probes},
};

/// Number of tests in which a node takes part at the same time.
const CONCURRENT_TESTS: usize = 8;
/// A test ends after this time even if its leader has neither ended it nor disconnected.
const TEST_TIMEOUT: Duration = Duration::from_mins(1);
/// No task has a larger MTU.
const MAX_PROBE_BYTES: usize = 1500;

/// Runs this node's parts of tests.
#[derive(Debug)]
pub(super) struct Tester {
    options: Arc<Options>,
    network: Arc<Network>,
    slots: Semaphore,
}

impl Tester {
    pub(super) fn new(options: Arc<Options>, network: Arc<Network>) -> Self {
        Self {
            options,
            network,
            slots: Semaphore::new(CONCURRENT_TESTS),
        }
    }

    /// Must not be dropped: it notices a cancelled call by the end of `input`, and cleans up.
    pub(super) async fn run(
        self: Arc<Self>,
        request: ProbeRequest,
        reply: ReplySender,
        mut input: mpsc::Receiver<CallInput>,
    ) -> anyhow::Result<()> {
        let slot = self.slots.try_acquire();
        let _slot = slot.context("too many tests run at the same time")?;
        let mut assignments = self.network.assignments();
        let has_peers = async {
            let arrived = assignments.wait_for(|all| Fixture::can_start(&request, all));
            arrived.await.map(drop)
        };
        tokio::select! {
            arrived = has_peers => arrived?,
            _ = input.recv() => return Ok(()),
        }
        let before = self.unknown_senders().await?;
        let probes = self.network.open_probes(request).await?;
        let links = timeout(TEST_TIMEOUT, self.exchange(&probes, &reply, &mut input)).await;
        self.network.close_probes(probes).await;
        let (links, lost_bursts) = links.context("the leader has not ended the test")??;
        let after = self.unknown_senders().await?;
        let is_new = after.packets > before.packets;
        let seen = ProbeObservations {
            links,
            lost_bursts,
            interface: self.network.underlay_name().await.unwrap_or_default(),
            unknown_sender: is_new.then(|| IpAddr::from(after.last.flow.src)),
        };
        Ok(reply.send(&[ReplyItem::Probes(seen)]).await?)
    }

    /// Replies to probes from now on, sends its own when the leader says so, and returns when the
    /// leader ends the test.
    async fn exchange(
        &self,
        probes: &Probes,
        reply: &ReplySender,
        input: &mut mpsc::Receiver<CallInput>,
    ) -> anyhow::Result<(Vec<ProbeLink>, Vec<LostBurst>)> {
        let (mut prober, tunnels) = (Prober::new(&probes.fixture), self.network.plane().tunnels());
        let (start, mut rounds) = (Instant::now(), interval(ROUND));
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut buffer, mut is_sending) = (vec![0; MAX_PROBE_BYTES], false);
        let (mut bursts, mut lost) = (Box::pin(Fuse::terminated()), Vec::new());
        let _server = probes.serve_bursts().await?;
        reply.send(&[ReplyItem::ProbeStep]).await?;
        loop {
            let datagrams = tokio::select! {
                step = input.recv() => match step {
                    Some(CallInput::StartProbes { absent }) => {
                        prober.skip(&absent);
                        bursts.set(join(probes.send_bursts(absent.clone()), probes.ping(absent)).fuse());
                        is_sending = true;
                        Vec::new()
                    }
                    Some(CallInput::EndProbes) => return Ok((prober.into_links(), lost)),
                    Some(_) | None => bail!("the test was cancelled"),
                },
                (lost_bursts, pinged) = &mut bursts => {
                    lost = lost_bursts;
                    prober.note_pings(&pinged);
                    Vec::new()
                }
                _ = rounds.tick(), if is_sending => prober.round(start.elapsed(), &tunnels.borrow()),
                received = probes.receive(&mut buffer) => {
                    let (at, SocketAddr::V4(source), length) = received? else { continue };
                    Vec::from_iter(prober.receive(at, source, &buffer[..length], start.elapsed()))
                }
            };
            for datagram in datagrams {
                probes.send(datagram).await;
            }
            if is_sending && prober.is_finished() && bursts.is_terminated() {
                is_sending = false;
                reply.send(&[ReplyItem::ProbeStep]).await?;
            }
        }
    }

    /// The VXLAN packets that this node has dropped because of their source.
    async fn unknown_senders(&self) -> anyhow::Result<DropCount> {
        let bpffs = self.options.bpffs.clone();
        let read = move || -> anyhow::Result<DropCount> {
            let mut drops = DataPath::attach_existing(&bpffs)?.counters()?.drops;
            Ok(drops.remove(&DropReason::UnknownPeer).unwrap_or_default())
        };
        spawn_blocking(read).await?
    }
}
