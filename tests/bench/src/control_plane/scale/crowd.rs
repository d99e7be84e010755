//! Simulated agents for other benchmarks, which need many nodes and tasks but no containers.

use std::{net::SocketAddr, sync::Arc};

use anyhow::Context as _;
use tokio::time::timeout;

use super::{
    TIMEOUT,
    agent::{Agent, Board},
    join,
};

/// Worker nodes whose containers start at once. Their sessions end when this is dropped.
#[derive(Debug)]
pub(crate) struct Crowd {
    board: Arc<Board>,
    _agents: Vec<Agent>,
}

impl Crowd {
    /// Returns when all nodes have a session.
    pub(crate) async fn join(
        manager: SocketAddr,
        token: &str,
        nodes: usize,
    ) -> anyhow::Result<Self> {
        let board = Arc::<Board>::default();
        let mut agents = Vec::new();
        for number in 0..nodes {
            let identity = Box::pin(join(manager, token, number)).await?;
            let mut agent = Agent::start(identity, manager, number, Arc::clone(&board));
            let connected = timeout(TIMEOUT, agent.until_connected()).await;
            connected.context("a node gets no session")??;
            agents.push(agent);
        }
        Ok(Self {
            board,
            _agents: agents,
        })
    }

    /// Waits until so many tasks have started on these nodes.
    pub(crate) async fn until_started(&self, tasks: usize) -> anyhow::Result<()> {
        let mut counts = self.board.counts.subscribe();
        let started = timeout(TIMEOUT, counts.wait_for(|seen| seen.started >= tasks)).await;
        started.with_context(|| format!("{tasks} tasks have not started within {TIMEOUT:?}"))??;
        Ok(())
    }
}
