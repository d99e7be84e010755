//! The user-defined local networks: one file for each in `<state-dir>/networks/`.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use swarm_agent_engine_api::HostError;
use swarm_api::HttpError;
use swarm_disk::Survives;
use swarm_executor_base::sys::random::random;
use swarm_model::{
    local_networks::{self, HostSubnets, NetworkRecord},
    sub_interface::PARENT,
    types::NetworkSpec,
};
use tracing::warn;

use super::{Networks, plugins, refused};
use crate::{cluster::membership::failed, config::Options, network::plugins::Offer};

const CREATING: &str = "creating the network";

fn directory(options: &Options) -> PathBuf {
    options.state_dir.join("networks")
}

/// The stored networks, the oldest first.
pub(super) fn read(options: &Options) -> anyhow::Result<Vec<NetworkRecord>> {
    let directory = directory(options);
    let context = |path: &Path| format!("cannot read {}", path.display());
    let entries = match fs::read_dir(&directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed.with_context(|| context(&directory))?,
    };
    let mut records: Vec<NetworkRecord> = Vec::new();
    for entry in entries {
        let file = entry.with_context(|| context(&directory))?.path();
        if file.extension().is_none_or(|ending| ending != "json") {
            continue;
        }
        let text = fs::read(&file).with_context(|| context(&file))?;
        match serde_json::from_slice(&text) {
            Ok(record) => records.push(record),
            Err(error) => swarm_disk::set_aside(&file, &error, "create the network again"),
        }
    }
    records.sort_by_key(|record| record.created_at);
    Ok(records)
}

fn write(directory: &Path, record: &NetworkRecord) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    swarm_disk::sync_parent(directory)?;
    let (file, text) = (file(directory, record), serde_json::to_vec(record)?);
    swarm_disk::replace(&file, &text, 0o600, Survives::PowerCut)
}

fn delete(directory: &Path, record: &NetworkRecord) -> io::Result<()> {
    let file = file(directory, record);
    swarm_disk::remove(&file)?;
    swarm_disk::sync_parent(&file)
}

fn file(directory: &Path, record: &NetworkRecord) -> PathBuf {
    directory.join(format!("{}.json", record.id))
}

impl Networks {
    /// All local networks, the predefined ones first.
    pub(crate) fn list(&self) -> Vec<NetworkRecord> {
        self.state().records.clone()
    }

    /// Creates a local network, and returns its identifier. Must not be cancelled.
    pub(crate) async fn create(&self, mut spec: NetworkSpec) -> Result<String, HostError> {
        let host = self.network.host_subnets().await;
        let host = host.map_err(|error| failed(CREATING, &error))?;
        local_networks::inherit(&mut spec, &self.list()).map_err(refused)?;

        let id = random::<32>().map_err(|error| failed(CREATING, &error))?;
        let mut record = NetworkRecord {
            id: hex::encode(id),
            created_at: swarm_proto::now(),
            spec,
            allocation: None,
        };
        let created = self.make(&mut record, &host).await;
        self.state().pending.retain(|it| it.id != record.id);
        if created.is_err() && record.has_plugins() {
            self.network.plugins().remove_network(&record.id).await;
        }
        created.map(|()| record.id)
    }

    async fn make(&self, record: &mut NetworkRecord, host: &HostSubnets) -> Result<(), HostError> {
        let offer = self.offer(record, host).await?;
        self.reserve_subnets(record, host, &offer)?;
        if record.has_plugins() {
            let created = self.network.plugins().create_network(record).await;
            created.map_err(|error| plugins::not_created(&error))?;
        }
        let _alone = self.changing.lock().await;
        if let Some(parent) = record.parent() {
            let ensured = self.network.ensure_parent(&parent).await;
            ensured.map_err(|error| HttpError::invalid(error.to_string()))?;
        }
        if let Err(error) = self.on_disk(write, record).await {
            self.release_parent(record).await;
            return Err(failed(CREATING, &error));
        }
        self.state().records.push(record.clone());
        self.update_gateways().await;
        Ok(())
    }

    /// Gives a new network its allocation, and counts it as pending.
    fn reserve_subnets(
        &self,
        record: &mut NetworkRecord,
        host: &HostSubnets,
        offer: &Offer,
    ) -> Result<(), HostError> {
        let mut state = self.state();
        if record.spec.is_configured_by_nodes() {
            local_networks::find_config(&state.records, &record.spec.config_from)
                .map_err(refused)?;
        }
        let existing = [state.records.as_slice(), &state.pending].concat();
        let found = plugins::allocate(&record.id, &record.spec, &existing, host, offer);
        record.allocation = Some(found.map_err(refused)?);
        state.pending.push(record.clone());
        Ok(())
    }

    /// Removes a user-defined network without running containers. Must not be cancelled.
    pub(crate) async fn remove(&self, id: &str) -> Result<(), HostError> {
        let alone = self.changing.lock().await;
        let record = self.take_unused(id)?;
        let has_plugins = record.has_plugins();
        let deleted = self.on_disk(delete, &record).await;
        match deleted {
            Ok(()) => self.release_parent(&record).await,
            Err(_) => self.state().records.push(record),
        }
        self.update_gateways().await;
        drop(alone);
        deleted.map_err(|error| failed("removing the network", &error))?;
        if has_plugins {
            self.network.plugins().remove_network(id).await;
        }
        Ok(())
    }

    /// Removes the VLAN or dummy interface of a network that is gone, unless another one has it.
    async fn release_parent(&self, gone: &NetworkRecord) {
        let parent = |it: &NetworkRecord| {
            let named = || it.spec.options.get(PARENT).cloned();
            it.parent().map(|it| it.name).or_else(named)
        };
        if let Some(name) = parent(gone)
            && self.list().iter().filter_map(parent).all(|it| it != name)
            && let Err(error) = self.network.release_parent(&name).await
        {
            warn!(name, %error, "cannot remove the parent interface of a network");
        }
    }

    /// Takes a network out of the list, so that no container joins it any more.
    fn take_unused(&self, id: &str) -> Result<NetworkRecord, HttpError> {
        let mut state = self.state();
        let position = state.records.iter().position(|record| record.id == id);
        let position = position.ok_or_else(|| HttpError::no_such_network(id))?;
        let mut joining = self.network.plugins().owners_on(id);
        let mut active = Vec::new();
        for it in state.containers.values() {
            if joining.remove(it.client.id.as_str()) || it.leases_on(id).next().is_some() {
                active.push(format!(
                    "name:{:?} id:{:?}",
                    it.client.name,
                    it.client.id.short()
                ));
            }
        }
        active.extend(joining.iter().map(|id| format!("id:\"{id:.12}\"")));
        let (name, mut pools) = (state.records[position].name(), self.network.pools());
        let reason = if !active.is_empty() {
            format!(
                "network {name} has active endpoints ({})",
                active.join(", ")
            )
        } else if pools.leased(name).next().is_some()
            || (state.records.iter().chain(&state.pending)).any(|it| it.spec.config_from == name)
        {
            format!("configuration network {name:?} is in use")
        } else {
            let record = state.records.remove(position);
            pools.set_configs(&state.records);
            return Ok(record);
        };
        Err(HttpError::new(
            403,
            format!("error while removing network: {reason}"),
        ))
    }

    async fn on_disk(
        &self,
        change: fn(&Path, &NetworkRecord) -> io::Result<()>,
        record: &NetworkRecord,
    ) -> io::Result<()> {
        let (directory, record) = (directory(&self.options), record.clone());
        tokio::task::spawn_blocking(move || change(&directory, &record)).await?
    }

    /// Passes the bridge and config-only networks on to `network`.
    pub(super) async fn update_gateways(&self) {
        let all = self.list();
        self.network.pools().set_configs(&all);
        let bridges = all.iter().filter_map(NetworkRecord::bridge).collect();
        self.network.set_local_networks(bridges).await;
    }
}

#[cfg(test)]
mod tests {
    use swarm_samples::{copy_release, distinct_samples, lost_from, releases};

    use super::*;
    use crate::testing::options;

    fn write_release(release: &Path) -> io::Result<()> {
        let samples: Vec<NetworkRecord> = distinct_samples().unwrap();
        for (number, mut record) in samples.into_iter().enumerate() {
            record.id = format!("n{number}");
            write(&directory(&options(release, &[])), &record)?;
        }
        Ok(())
    }

    #[test]
    fn the_local_networks_of_every_release_are_read_whole() {
        for release in releases("networks", write_release).unwrap() {
            let copy = tempfile::tempdir().unwrap();
            copy_release(&release, copy.path()).unwrap();
            let records = read(&options(copy.path(), &[])).unwrap();
            let stored = release.join("state/networks");
            assert_eq!(records.len(), fs::read_dir(&stored).unwrap().count());
            for record in records {
                assert_eq!(lost_from(&file(&stored, &record), &record).unwrap(), None);
            }
        }
    }
}
