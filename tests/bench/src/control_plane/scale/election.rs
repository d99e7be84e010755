//! The loss of the leader: all agents have to open a session with the next one, and none of their
//! nodes may be marked down meanwhile.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures::StreamExt as _;
use swarm_manager_core::dispatch::HeartbeatTimes;
use swarm_proto::client::ClusterEvent;
use tokio::sync::oneshot;

use super::{Swarm, agent::HOSTNAME};
use crate::control_plane::managers::Fault;

/// What an election has cost.
pub(super) struct Election {
    /// From the leader's end until every agent has its assignments from the next one.
    pub(super) took: Duration,
    /// Agents that got no snapshot.
    pub(super) resumed: usize,
    /// Agents whose nodes were marked down.
    pub(super) down: usize,
}

impl Swarm<'_> {
    /// Kills the leader, and waits for all sessions with the next one.
    pub(super) async fn elect(&mut self) -> anyhow::Result<Election> {
        let all = self.agents.len();
        let killed = self.managers.leader().await?;
        let survivor = self.managers.all[(killed + 1) % self.managers.all.len()].control();
        let silence = HeartbeatTimes::new(&survivor.cluster().await?.spec, all).silence;
        let (stop, stopped) = oneshot::channel::<()>();
        let events = survivor.watch(false).await?.take_until(stopped);
        let down = events.filter(|event| std::future::ready(is_down(event)));
        let down = tokio::spawn(down.map(|event| event.id).collect::<BTreeSet<_>>());

        self.board.begin_election();
        let began = Instant::now();
        self.managers.inject(killed, Fault::Killed)?;
        self.killed = Some(killed);
        self.wait("all sessions", |seen| seen.returned >= all)
            .await?;
        let took = began.elapsed();
        // The new leader has to keep the sessions, too.
        tokio::time::sleep(silence).await;
        drop(stop);
        // The events end if their manager stalls, and agents miss a node that returns at once.
        let mut down = down.await?;
        down.extend(self.board.removed_peers().iter().map(ToString::to_string));
        Ok(Election {
            took,
            resumed: self.board.counts.borrow().resumed,
            down: down.len(),
        })
    }

    /// Starts the manager again that the last election has killed, and finds the leader.
    pub(super) async fn recover(&mut self) -> anyhow::Result<()> {
        if let Some(killed) = self.killed.take() {
            self.managers.heal(killed, Fault::Killed)?;
        }
        self.leader = self.managers.leader().await?;
        Ok(())
    }
}

/// Whether a simulated node was marked down. The managers' own nodes have no agents.
fn is_down(event: &ClusterEvent) -> bool {
    let attribute = |name| event.attributes.get(name).map_or("", String::as_str);
    event.kind == "node"
        && attribute("name").starts_with(HOSTNAME)
        && attribute("state.new") == "down"
}
