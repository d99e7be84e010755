//! Opens connections to the leader for transfers and commands, which must not share one with the
//! session: a slow reader would delay its heartbeats.

use std::sync::{Arc, OnceLock};

use swarm_model::error::{Code, ControlError};
use swarm_proto::{
    client::AgentsClient,
    tls::{self, Identity},
};
use tokio::sync::watch;

use crate::state::KnownManager;

type Managers = watch::Receiver<Vec<KnownManager>>;

/// The node's certificate and its managers. The worker starts before a locked node has them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderLink(Arc<OnceLock<(Arc<Identity>, Managers)>>);

impl LeaderLink {
    pub(crate) fn open(&self, identity: Arc<Identity>, managers: Managers) {
        self.0.get_or_init(|| (identity, managers));
    }

    /// A client with a new connection to the first manager, which is the leader or forwards to it.
    pub(crate) fn connect(&self) -> Result<AgentsClient, ControlError> {
        let failed = |text: &str| ControlError::new(Code::Unavailable, text);
        let (identity, managers) = self.0.get().ok_or_else(|| failed("the node is locked"))?;
        let manager = managers.borrow().first().map(|it| it.addr.to_string());
        let manager = manager.ok_or_else(|| failed("no manager is known"))?;
        let channel = tls::any_manager(manager, identity);
        let channel = channel.map_err(|error| failed(&error.to_string()))?;
        Ok(AgentsClient::new(channel))
    }
}
