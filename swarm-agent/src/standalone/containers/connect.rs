//! Connects a container to its networks for a run, and keeps what it has got.

use std::{collections::BTreeMap, sync::Arc};

use swarm_agent_engine_api::HostError;
use swarm_agent_executor::{ContainerId, Status};
use swarm_model::{
    labels::traffic::{InvalidRule, Rules},
    standalone::{networking::Connected, parse_port},
};
use tracing::warn;

use super::{
    Change, Containers, Entry,
    error::{conflict, container_error},
    start::Failure,
    store::Record,
};
use crate::{cluster::membership::failed, standalone::networks::Client};

impl Containers {
    /// Gives a container the name files of the one whose network namespace it shares.
    pub(super) async fn join_network_of(
        &self,
        id: &ContainerId,
        other: &str,
    ) -> Result<(), Failure> {
        let other = self.referenced(other).await?;
        if !matches!(other.status, Status::Running { .. }) {
            let text = format!(
                "cannot join network namespace of a non running container: container {} is not running",
                other.id
            );
            return Err(Failure::from(conflict(text)).waiting());
        }
        Ok(self.executor.share_name_files(id, &other.id).await?)
    }

    /// Makes the container's network what `record` says, and reports the differences.
    pub(super) async fn connect(
        &self,
        entry: &Arc<Entry>,
        record: &Record,
    ) -> Result<(), HostError> {
        let attached = Box::pin(self.networks.connect(&client(entry, record))).await?;
        self.set_connected(entry, Some(attached.connected))
            .map_err(|error| failed("saving the container's addresses", &error))?;
        let (hosts, resolv_conf) = (&attached.hosts, &attached.resolv_conf);
        let written = self.executor.set_name_files(entry.id(), hosts, resolv_conf);
        written.await.map_err(container_error)
    }

    pub(super) async fn disconnect(&self, entry: &Arc<Entry>) {
        if let Err(error) = self.networks.disconnect(entry.id()).await {
            warn!(container = %entry.id(), %error, "cannot disconnect a container");
        }
        if let Err(error) = self.keep_network_ids(entry).await {
            warn!(container = %entry.id(), %error, "cannot save the identifiers of a container's networks");
        }
        if let Err(error) = self.set_connected(entry, None) {
            warn!(container = %entry.id(), %error, "cannot forget a container's addresses");
        }
    }

    /// Keeps the identifiers of a run's networks for `inspect`. This waits for the disk, so it is
    /// done at the run's end and not at its start, and only if they are new.
    async fn keep_network_ids(&self, entry: &Entry) -> Result<(), HostError> {
        let connected = entry.read(|state| state.connected.clone());
        let Some(connected) = connected.or_else(|| self.store.connected(entry.id())) else {
            return Ok(());
        };
        let mut record = entry.record();
        let ids: BTreeMap<_, _> = (record.networking.endpoints.iter())
            .zip(connected.endpoints)
            .map(|(wanted, got)| (wanted.network.clone(), got.network_id))
            .collect();
        let is_gone_soon = record.supervision.auto_remove || entry.read(|state| state.is_removing);
        if is_gone_soon || ids == record.network_ids {
            return Ok(());
        }
        entry.change(|state| state.record.network_ids.clone_from(&ids));
        record.network_ids = ids;
        // Without a restart policy the stop is not saved, and the next agent would start it again.
        record.supervision.is_wanted &= record.supervision.outlives_reboot();
        self.store.save(entry.id(), &record).await
    }

    pub(super) fn set_connected(
        &self,
        entry: &Arc<Entry>,
        connected: Option<Connected>,
    ) -> std::io::Result<()> {
        let saved = match &connected {
            Some(connected) => self.store.save_connected(entry.id(), connected),
            None => self.store.remove_connected(entry.id()),
        };
        let new = connected.clone().unwrap_or_default().endpoints;
        let old = entry.change(|state| std::mem::replace(&mut state.connected, connected));
        let old = old.unwrap_or_default().endpoints;
        for endpoint in old.iter().filter(|endpoint| !new.contains(endpoint)) {
            self.notify(entry, Change::Disconnected(endpoint.clone()));
        }
        for endpoint in new.iter().filter(|endpoint| !old.contains(endpoint)) {
            self.notify(entry, Change::Connected(endpoint.clone()));
        }
        saved
    }
}

/// The container as the networks need it.
pub(super) fn client(entry: &Entry, record: &Record) -> Client {
    let mut spec = entry.made.spec.clone();
    spec.sysctls.extend(entry.made.netns_sysctls.clone());
    let of_image = entry.made.effective.exposed_ports.iter();
    let exposed = of_image.chain(record.request.exposed_ports.keys());
    Client {
        exposed: exposed.filter_map(|it| parse_port(it)).collect(),
        id: entry.id().clone(),
        name: record.name.clone(),
        has_net_admin: spec.has_net_admin() || record.request.host_config.privileged,
        allowed: allow_lists(entry).unwrap_or_else(|error| {
            warn!(finding = "event", container = record.name, %error, "cannot read an allow-list; the container's published ports are closed until it is recreated with a valid one");
            Rules::closed()
        }),
        spec,
        domain_name: record.domain_name.clone(),
        networking: record.networking.clone(),
    }
}

/// The labels of its image count, too. Nothing has checked those, nor any that 0.3.0 has stored.
pub(super) fn allow_lists(entry: &Entry) -> Result<Rules, InvalidRule> {
    let mut spec = entry.made.spec.clone();
    entry.made.effective.apply(&mut spec);
    Rules::of_container(&spec.labels)
}
