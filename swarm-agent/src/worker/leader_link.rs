//! Opens connections to the leader for transfers and commands, which must not share one with the
//! session: a slow reader would delay its heartbeats.

use std::{net::SocketAddr, sync::Arc};

use swarm_model::error::{Code, ControlError};
use swarm_proto::{
    client::{AgentsClient, CaClient},
    tls::{self, Identity},
};
use tokio::sync::{SetOnce, watch};

use crate::state::KnownManager;

type Managers = watch::Receiver<Vec<KnownManager>>;

/// The node's certificate and its managers. The worker starts before a locked node has them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderLink(Arc<SetOnce<(Arc<Identity>, Managers)>>);

impl LeaderLink {
    pub(crate) fn open(&self, identity: Arc<Identity>, managers: Managers) {
        let _was_open = self.0.set((identity, managers));
    }

    /// Waits for [`Self::open`]. A new agent resumes its stored assignments before that.
    pub(crate) async fn until_open(&self) {
        self.0.wait().await;
    }

    /// A client with a new connection to the first manager, which is the leader or forwards to it.
    pub(crate) fn connect(&self) -> Result<AgentsClient, ControlError> {
        let manager = self.opened()?.1.borrow().first().map(|it| it.addr);
        let manager = manager.ok_or_else(|| failed("no manager is known"))?;
        self.connect_to(manager)
    }

    /// The same to one of the managers.
    pub(crate) fn connect_to(&self, manager: SocketAddr) -> Result<AgentsClient, ControlError> {
        let channel = tls::any_manager(manager.to_string(), &self.opened()?.0);
        Ok(AgentsClient::new(
            channel.map_err(|error| failed(&error.to_string()))?,
        ))
    }

    /// Whether a manager of this swarm listens at an address. It needs no leader to reply.
    pub(crate) async fn reaches(&self, manager: SocketAddr) -> bool {
        let opened = self.opened().ok();
        let channel = opened.and_then(|it| tls::any_manager(manager.to_string(), &it.0).ok());
        match channel {
            Some(channel) => CaClient::new(channel).root_certificate().await.is_ok(),
            None => false,
        }
    }

    fn opened(&self) -> Result<&(Arc<Identity>, Managers), ControlError> {
        self.0.get().ok_or_else(|| failed("the node is locked"))
    }
}

fn failed(text: &str) -> ControlError {
    ControlError::new(Code::Unavailable, text)
}
