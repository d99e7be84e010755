//! Changes the definition of a container: its name, its limits and its networks.

use std::sync::Arc;

use swarm_agent_engine_api::HostError;
use swarm_api::{HttpError, container::create::ContainerUpdate};
use swarm_model::standalone::networking::EndpointConfig;
use tracing::warn;

use super::{Change, Containers, Entry, State, error::container_error, store::Record};

impl Containers {
    /// Gives a container another name, also in the DNS of its networks.
    pub(crate) async fn rename(&self, entry: &Arc<Entry>, name: &str) -> Result<(), HostError> {
        let _alone = entry.lock().await?;
        let mut record = entry.record();
        if record.name == name {
            let text = "Renaming a container with the same name as its current name";
            return Err(HttpError::invalid(text).into());
        }
        self.reserve(name, entry.id())?;
        let old_name = std::mem::replace(&mut record.name, name.to_owned());
        let renamed = self.reconnect(entry, record).await;
        self.release(if renamed.is_ok() { &old_name } else { name });
        renamed?;
        self.notify(entry, Change::Renamed { old_name });
        Ok(())
    }

    /// Changes limits and the restart policy. Returns warnings.
    pub(crate) async fn update(
        &self,
        entry: &Arc<Entry>,
        update: &ContainerUpdate,
    ) -> Result<Vec<String>, HostError> {
        let _alone = entry.lock().await?;
        let (id, old) = (entry.id(), entry.record());
        let mut record = old.clone();
        let unchanged = record.request.update(update)?;
        let (definition, mut warnings) = record.request.definition()?;
        warnings.extend(unchanged);
        record.supervision.policy = definition.restart;
        self.store.save(id, &record).await?;
        let updated = self
            .executor
            .update(id, &definition.resources, &definition.runtime);
        if let Err(error) = updated.await {
            self.store.save(id, &old).await?;
            return Err(container_error(error));
        }
        entry.change(|state| state.record = record);
        self.notify(entry, Change::Updated);
        warnings.extend(self.executor.warnings(id));
        Ok(warnings)
    }

    /// Adds a network: at once if the container runs, and otherwise at its next start.
    pub(crate) async fn connect_network(
        &self,
        entry: &Arc<Entry>,
        mut endpoint: EndpointConfig,
    ) -> Result<(), HostError> {
        let _alone = entry.lock().await?;
        let mut record = entry.record();
        if record.networking.shared_with.is_some() || entry.made.host_network {
            let text = "container sharing network namespace with another container or host cannot be connected to any other network";
            return Err(HttpError::invalid(text).into());
        }
        if let Some((_, name)) = self.networks.resolve(&endpoint.network) {
            endpoint.network = name;
        }
        record.network_ids.remove(&endpoint.network);
        match entry.read(|state| self.position(state, &endpoint.network)) {
            Some(_) if entry.is_running() => {
                let (name, network) = (&record.name, &endpoint.network);
                let text = format!("endpoint with name {name} already exists in network {network}");
                return Err(HttpError::new(403, text).into());
            }
            Some(position) => record.networking.disconnect(position),
            None => {}
        }
        record.networking.connect(endpoint);
        if !entry.is_running() {
            self.sort_networks(&mut record);
        }
        self.networks.check(&record.networking)?;
        self.reconnect(entry, record).await
    }

    /// Removes a network, also one that does not exist any more.
    pub(crate) async fn disconnect_network(
        &self,
        entry: &Arc<Entry>,
        network: &str,
    ) -> Result<(), HostError> {
        let _alone = entry.lock().await?;
        let Some(position) = entry.read(|state| self.position(state, network)) else {
            let (_, name) = self
                .networks
                .resolve(network)
                .ok_or_else(|| HttpError::no_such_network(network))?;
            let text = format!(
                "container {} is not connected to network {name}",
                entry.id()
            );
            return Err(HttpError::new(500, text).into());
        };
        if entry.made.host_network {
            let text =
                "container cannot be disconnected from host network or connected to host network";
            return Err(HttpError::new(403, text).into());
        }
        let mut record = entry.record();
        record.networking.disconnect(position);
        self.reconnect(entry, record).await
    }

    /// Disconnects the running containers from the networks of a swarm that the node has left.
    pub(crate) async fn leave_swarm(&self) {
        for entry in self.all() {
            self.disconnect_from_swarm(&entry).await;
        }
    }

    /// The same for each container whose addresses the managers no longer hold. Never returns.
    pub(super) async fn follow_swarm(self: Arc<Self>) {
        loop {
            let lost = self.networks.correct_until_lost().await;
            if let Some(entry) = self.get(&lost) {
                self.disconnect_from_swarm(&entry).await;
            }
        }
    }

    async fn disconnect_from_swarm(&self, entry: &Arc<Entry>) {
        let _alone = entry.operation.lock().await;
        let lost = self.networks.swarm_references(entry.id());
        if lost.is_empty() {
            return;
        }
        let mut record = entry.record();
        (record.networking.endpoints).retain(|endpoint| !lost.contains(&endpoint.network));
        if let Err(error) = self.reconnect(entry, record).await {
            warn!(container = %entry.id(), %error, "cannot disconnect from the swarm's networks");
        }
    }

    /// Removes the link with this alias on every network.
    pub(crate) async fn remove_link(
        &self,
        entry: &Arc<Entry>,
        alias: &str,
    ) -> Result<(), HostError> {
        let _alone = entry.lock().await?;
        let mut record = entry.record();
        for endpoint in &mut record.networking.endpoints {
            endpoint.links.retain(|link| link.alias != alias);
        }
        (record.networking.inactive_links).retain(|link| link.alias != alias);
        if record == entry.record() {
            let text = format!("No such container: {}/{alias}", record.name);
            return Err(HttpError::new(404, text).into());
        }
        self.reconnect(entry, record).await
    }

    /// Which of a container's endpoints is on the network that a user names.
    fn position(&self, state: &State, network: &str) -> Option<usize> {
        let id = |reference: &str| self.networks.resolve(reference).map(|(id, _)| id);
        let wanted = id(network);
        let mut endpoints = state.record.networking.endpoints.iter();
        endpoints.position(|endpoint| {
            endpoint.network == network || (wanted.is_some() && id(&endpoint.network) == wanted)
        })
    }

    /// Replaces the record, and applies it to the network of a running container. If either fails,
    /// both stay as they were.
    async fn reconnect(&self, entry: &Arc<Entry>, record: Record) -> Result<(), HostError> {
        let is_connected = entry.read(|state| state.connected.is_some());
        let applied = async {
            if is_connected {
                self.connect(entry, &record).await?;
            }
            self.store.save(entry.id(), &record).await
        };
        let applied = applied.await;
        if applied.is_ok() {
            entry.change(|state| state.record = record);
            self.reserve_addresses();
        } else if is_connected && let Err(error) = self.connect(entry, &entry.record()).await {
            warn!(container = %entry.id(), %error, "cannot undo a change of networks");
        }
        applied
    }
}
