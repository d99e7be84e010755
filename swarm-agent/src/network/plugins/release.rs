//! Undoes what the ledger records. Each endpoint and network has a task that goes on until its
//! plugins have replied, however long they are away; a caller waits only a short time for it. As in
//! dockerd, a plugin's own error counts as a reply.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use serde_json::json;
use swarm_agent_core::datapath::Owner;
use swarm_agent_net::{NetnsDir, netlink::plugin_link};
use swarm_agent_plugin::{Error, Kind};
use swarm_model::backoff::Backoff;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{
    NetworkPlugins, PluginError, driver,
    ipam::{Ipam, replied},
    ledger::{EndpointEntry, Entries},
    protocol::call,
};

/// How long a caller waits for the plugins.
const RELEASE_WAIT: Duration = Duration::from_secs(5);
/// How long an interface stays in its container for `Leave`.
const LEAVE_WAIT: Duration = Duration::from_secs(2);
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));

/// Logs the first failure of a release, and waits before the next attempt.
async fn back_off(pauses: &mut Option<Backoff>, error: PluginError) {
    let pauses = pauses.get_or_insert_with(|| {
        warn!(%error, "cannot release a network or an endpoint; trying until the plugin replies");
        RETRY
    });
    sleep(pauses.pause()).await;
}

/// Lets a plugin finish the call that the earlier agent may have been waiting for.
async fn after_orphaned_call(timeout: Option<Duration>, undoing: impl Future<Output = ()>) {
    if let Some(timeout) = timeout {
        sleep(timeout).await;
    }
    undoing.await;
}

impl NetworkPlugins {
    /// Releases what an earlier agent has left: all but the `local` networks, the endpoints that
    /// running containers have (`kept`), and those of tasks that still have their namespaces.
    pub(crate) fn resume(self: &Arc<Self>, local: &BTreeSet<String>, kept: &BTreeSet<String>) {
        let (mut endpoints, mut networks) = (Vec::new(), Vec::new());
        let has_namespace = |owner: &str| {
            let found = NetnsDir::open(&self.namespaces).and_then(|all| all.find(owner));
            !matches!(found, Ok(None))
        };
        self.ledger.change(|all| {
            for (id, it) in &mut all.endpoints {
                let is_live = kept.contains(id) || (it.is_task && has_namespace(&it.owner));
                it.is_released |= !is_live || !it.is_complete;
                endpoints.extend(it.is_released.then(|| (id.clone(), !it.is_complete)));
            }
            let owned = all.endpoints.values().filter(|it| !it.is_released);
            let used: BTreeSet<&String> = owned.map(|it| &it.network).collect();
            for (id, it) in &mut all.networks {
                networks.push((id.clone(), it.is_created && !it.is_ready));
                it.is_removed = !it.is_swarm && !local.contains(id);
                // After a reboot the plugin has to make it again.
                it.is_ready &= !it.is_swarm || used.contains(id);
            }
        });
        let timeout = self.plugins.orphaned_call_timeout();
        for (id, is_interrupted) in endpoints {
            let ending = Arc::clone(self).end_endpoint(id);
            tokio::spawn(after_orphaned_call(
                is_interrupted.then_some(timeout),
                ending,
            ));
        }
        for (id, is_interrupted) in networks {
            let ending = Arc::clone(self).end_network(id, true);
            tokio::spawn(after_orphaned_call(
                is_interrupted.then_some(timeout),
                ending,
            ));
        }
    }

    /// Releases the endpoints of an owner, except those in `kept`. On return their interfaces have
    /// left the container.
    pub(crate) async fn release(self: &Arc<Self>, owner: &Owner, kept: &[String]) {
        let ids = self.start_release(|id, it| it.owner == owner.name() && !kept.contains(id));
        let are_gone = |all: &Entries| ids.iter().all(|id| !all.endpoints.contains_key(id));
        if timeout(RELEASE_WAIT, self.ledger.until(are_gone))
            .await
            .is_err()
        {
            warn!(
                owner = owner.name(),
                "a network plugin is late; its release goes on"
            );
        }
    }

    /// The same for the owners of these namespaces, without waiting for a plugin.
    pub(in crate::network) async fn abandon(self: &Arc<Self>, owners: &[String]) {
        for id in self.start_release(|_, it| owners.contains(&it.owner)) {
            self.give_back(&id).await;
        }
    }

    /// Releases all of a local network that has no containers, or whose creation has failed.
    pub(crate) async fn remove_network(self: &Arc<Self>, id: &str) {
        self.ledger.change_network(id, |it| it.is_removed = true);
        tokio::spawn(Arc::clone(self).end_network(id.to_owned(), false));
        let is_gone = |all: &Entries| !all.networks.contains_key(id);
        if timeout(RELEASE_WAIT, self.ledger.until(is_gone))
            .await
            .is_err()
        {
            warn!(
                network = id,
                "a network plugin is late; its release goes on"
            );
        }
    }

    fn start_release(
        self: &Arc<Self>,
        matches: impl Fn(&String, &EndpointEntry) -> bool,
    ) -> Vec<String> {
        let mut ids = Vec::new();
        self.ledger.change(|all| {
            for (id, entry) in &mut all.endpoints {
                if !entry.is_released && matches(id, entry) {
                    entry.is_released = true;
                    ids.push(id.clone());
                }
            }
        });
        for id in &ids {
            tokio::spawn(Arc::clone(self).end_endpoint(id.clone()));
        }
        ids
    }

    async fn end_endpoint(self: Arc<Self>, id: String) {
        let mut left = pin!(async {
            self.ledger.try_save().await;
            drop(self.locks.take(&id).await); // a call for it may be in progress
            let mut pauses = None;
            while let Err(error) = self.leave(&id).await {
                back_off(&mut pauses, error).await;
            }
        });
        let is_late = timeout(LEAVE_WAIT, &mut left).await.is_err();
        self.give_back(&id).await;
        if is_late {
            left.await;
        }
        let mut pauses = None;
        while let Err(error) = self.delete_endpoint(&id).await {
            back_off(&mut pauses, error).await;
        }
        let network = self.ledger.endpoint(&id).unwrap_or_default().network;
        self.ledger.change(|all| drop(all.endpoints.remove(&id)));
        self.ledger.try_save().await;
        Arc::clone(&self).end_network(network, true).await;
    }

    /// Undoes one of the driver's steps if it may have been done. `flag` selects its record.
    async fn undo(
        &self,
        id: &str,
        method: &'static str,
        flag: fn(&mut EndpointEntry) -> &mut bool,
    ) -> Result<(), PluginError> {
        let mut entry = self.ledger.endpoint(id).unwrap_or_default();
        let (true, Some(name)) = (*flag(&mut entry), &entry.driver) else {
            return Ok(());
        };
        let plugin = self.plugins.get(name, Kind::Network).await?;
        match call(&plugin, method, driver::endpoint(&entry.network, id)).await {
            Err(Error::Failed { status: 404, .. }) => {} // it lacks the method
            reply => drop(replied(reply)?),
        }
        self.ledger.change_endpoint(id, |it| *flag(it) = false);
        Ok(())
    }

    pub(super) async fn revoke(&self, id: &str) -> Result<(), PluginError> {
        let method = "NetworkDriver.RevokeExternalConnectivity";
        self.undo(id, method, |it| &mut it.is_programmed).await
    }

    async fn leave(&self, id: &str) -> Result<(), PluginError> {
        self.revoke(id).await?;
        self.undo(id, "NetworkDriver.Leave", |it| &mut it.is_joined)
            .await
    }

    async fn give_back(&self, id: &str) {
        let entry = self.ledger.endpoint(id).unwrap_or_default();
        let Some(link) = &entry.grant.link else {
            return;
        };
        let moved = match NetnsDir::open(&self.namespaces).and_then(|it| it.find(&entry.owner)) {
            Ok(Some(namespace)) => plugin_link::give_back(&namespace, id, &link.source).await,
            missing => missing.map(drop),
        };
        if let Err(error) = moved {
            warn!(owner = entry.owner, %error, "cannot give an interface back to its plugin");
        }
    }

    async fn delete_endpoint(&self, id: &str) -> Result<(), PluginError> {
        let method = "NetworkDriver.DeleteEndpoint";
        self.undo(id, method, |it| &mut it.is_created).await?;
        let entry = self.ledger.endpoint(id).unwrap_or_default();
        let network = || self.ledger.network(&entry.network).unwrap_or_default();
        let (false, Some(name)) = (entry.held.is_empty(), network().ipam) else {
            return Ok(());
        };
        let ipam = self.ipam(&name).await?;
        let pools = network().pools;
        for &address in &entry.held {
            // If the plugin has granted it again, it would take it from its new holder.
            let is_in_use = (self.ledger).read(|all| all.is_in_use(&entry.network, address, id));
            if !is_in_use && let Some(pool) = pools.iter().find(|it| it.is_for(address)) {
                replied(ipam.release_address(pool, address).await)?;
            }
            (self.ledger).change_endpoint(id, |it| it.held.retain(|it| *it != address));
        }
        Ok(())
    }

    /// Ends a network if it is unused and not the user's any more. `is_late`: it may have ended a
    /// while ago.
    async fn end_network(self: Arc<Self>, id: String, mut is_late: bool) {
        let mut pauses = None;
        while let Err(error) = self.try_to_end_network(&id, is_late).await {
            back_off(&mut pauses, error).await;
            is_late = true;
        }
    }

    async fn try_to_end_network(&self, id: &str, is_late: bool) -> Result<(), PluginError> {
        let _alone = self.locks.take(id).await;
        let is_over = self.ledger.read(|all| {
            let is_wanted = (all.networks.get(id)).is_none_or(|it| !it.is_swarm && !it.is_removed);
            !is_wanted && all.on(id).next().is_none()
        });
        if !is_over {
            return Ok(());
        }
        self.ledger.change_network(id, |it| it.is_ready = false);
        self.ledger.try_save().await;
        // One plugin's absence does not keep the other waiting.
        let released = self.release_pools(id, is_late).await;
        self.delete_network(id).await.and(released)?;
        self.ledger.change(|all| drop(all.networks.remove(id)));
        self.ledger.try_save().await;
        Ok(())
    }

    async fn release_pools(&self, id: &str, is_late: bool) -> Result<(), PluginError> {
        let entry = self.ledger.network(id).unwrap_or_default();
        let is_empty = entry.pools.is_empty() && entry.spare_pools.is_empty();
        let (false, Some(name)) = (is_empty, &entry.ipam) else {
            return Ok(());
        };
        let ipam = self.ipam(name).await?;
        self.release_spare_pools(&ipam, id).await?;
        for pool in &entry.pools {
            // By now the plugin may have given the identifier to a new network.
            let is_reused = self.ledger.read(|all| {
                let others = all.networks.values().filter(|it| !it.is_removed);
                let mut pools = others
                    .filter(|it| it.ipam == entry.ipam)
                    .flat_map(|it| &it.pools);
                is_late && pools.any(|it| it.id == pool.id)
            });
            if !is_reused {
                for &address in entry.held.iter().filter(|it| pool.is_for(**it)) {
                    replied(ipam.release_address(pool, address).await)?;
                    (self.ledger).change_network(id, |it| it.held.retain(|it| *it != address));
                }
                replied(ipam.release_pool(&pool.id).await)?;
            }
            (self.ledger).change_network(id, |it| it.pools.retain(|it| it != pool));
            self.ledger.try_save().await;
        }
        Ok(())
    }

    pub(super) async fn release_spare_pools(&self, ipam: &Ipam, id: &str) -> Result<(), Error> {
        while let Some(pool) = self
            .ledger
            .network(id)
            .and_then(|mut it| it.spare_pools.pop())
        {
            replied(ipam.release_pool(&pool).await)?;
            (self.ledger).change_network(id, |it| drop(it.spare_pools.pop()));
        }
        Ok(())
    }

    pub(super) async fn delete_network(&self, id: &str) -> Result<(), PluginError> {
        let entry = self.ledger.network(id).unwrap_or_default();
        if let (true, Some(name)) = (entry.is_created, &entry.driver) {
            let plugin = self.plugins.get(name, Kind::Network).await?;
            let request = json!({"NetworkID": id});
            replied(call(&plugin, "NetworkDriver.DeleteNetwork", request).await)?;
            self.ledger.change_network(id, |it| it.is_created = false);
        }
        Ok(())
    }
}
