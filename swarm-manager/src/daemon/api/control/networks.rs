//! The control service's calls for networks.

use std::time::Duration;

use swarm_manager_core::control;
use swarm_model::{
    error::{Code, ControlError},
    id::NetworkId,
    requests::{Leftover, find_network},
    types::{Network, NetworkSpec},
};
use tokio::time::timeout;

use super::{Reader, Writer};
use crate::{clock::SystemRandom, daemon::api::network_plugins::take_leftover};

/// How long a creation waits for the network's plugins. The agent waits twice as long.
const PLUGIN_WAIT: Duration = Duration::from_secs(5);

impl Reader {
    pub(super) async fn networks(&self) -> Result<Vec<Network>, ControlError> {
        self.read(|store| Ok(store.networks().cloned().collect()))
            .await
    }

    pub(super) async fn network(&self, reference: String) -> Result<Network, ControlError> {
        self.read(|store| find_network(store, &reference).cloned())
            .await
    }
}

impl Writer {
    pub(super) async fn create_network(&self, spec: NetworkSpec) -> Result<Network, ControlError> {
        let id = self
            .write(|store, now| {
                control::create_network(store, spec.clone(), now, &mut SystemRandom)
            })
            .await?;
        if spec.has_leader_plugins() {
            self.await_plugins(&id).await?;
        }
        self.stored(|store| store.network(&id).cloned())
    }

    /// Removes a new network again if one of its plugins fails. A slow plugin is left to finish
    /// later.
    async fn await_plugins(&self, id: &NetworkId) -> Result<(), ControlError> {
        let store = self.running().raft.store();
        let mut applied = store.watch();
        let pending = || {
            let store = store.read();
            let network = store.network(id).filter(|network| !network.is_allocated());
            network.map(|network| network.plugins.error.clone())
        };
        let failure = async {
            loop {
                let error = pending()?;
                if !error.is_empty() {
                    return Some(error);
                }
                applied.changed().await.ok()?;
            }
        };
        let Ok(Some(error)) = timeout(PLUGIN_WAIT, failure).await else {
            return Ok(());
        };

        let removed = self.commit(|store, now| control::remove_network(store, id, now));
        match removed.await {
            Ok(()) => Err(ControlError::new(Code::Unknown, error)),
            // A service has the network already, or another manager leads.
            Err(_) => Ok(()),
        }
    }

    pub(super) async fn release_leftover(&self, leftover: Leftover) -> Result<(), ControlError> {
        take_leftover(self.running(), leftover).await
    }

    pub(super) async fn remove_network(&self, reference: String) -> Result<(), ControlError> {
        self.commit(|store, now| {
            let network = find_network(store, &reference)?;
            control::remove_network(store, &network.id, now)
        })
        .await
    }
}
