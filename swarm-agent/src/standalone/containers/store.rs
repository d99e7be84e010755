//! The files of standalone containers.
//!
//! | file | content | survives |
//! |---|---|---|
//! | `<state-dir>/standalone/ID.json` | the [`Record`] | a power cut |
//! | `<run-dir>/standalone/ID.json` | a running container's addresses and ports | the agent |
//!
//! A record is written before the executor's container and removed after it. The directory below
//! `<run-dir>` also shows that an agent has handled the containers since the boot.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use swarm_agent_engine_api::HostError;
use swarm_agent_executor::ContainerId;
use swarm_api::container::create::ContainerCreate;
use swarm_core::standalone::{
    networking::{Connected, Networking},
    restart::Supervision,
};
use swarm_disk::Survives;

use crate::{cluster::membership::failed_text, config::Options, state::make_dir};

const DIRECTORY: &str = "standalone";

/// What the agent keeps of a container beside the executor's record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    pub(crate) name: String,
    /// The request that made it, with later updates. `inspect` shows it.
    pub(crate) request: ContainerCreate,
    pub(crate) networking: Networking,
    pub(crate) supervision: Supervision,
    pub(super) domain_name: String,
    /// The volumes that a user has named. `rm -v` removes the container's other ones.
    pub(super) named_volumes: BTreeSet<String>,
}

/// The two directories. They are made for the first container.
#[derive(Debug)]
pub(super) struct Store {
    records: PathBuf,
    connections: PathBuf,
}

impl Store {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            records: options.state_dir.join(DIRECTORY),
            connections: options.run_dir.join(DIRECTORY),
        }
    }

    /// All records. A damaged one is set aside.
    pub(super) fn records(&self) -> io::Result<BTreeMap<ContainerId, Record>> {
        let mut records = BTreeMap::new();
        let files = match fs::read_dir(&self.records) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(records),
            files => files?,
        };
        for file in files {
            let path = file?.path();
            let name = path.file_name().and_then(|name| name.to_str());
            let id = name.and_then(|name| ContainerId::new(name.strip_suffix(".json")?).ok());
            let Some(id) = id else { continue };
            match serde_json::from_slice(&fs::read(&path)?) {
                Ok(record) => drop(records.insert(id, record)),
                Err(error) => swarm_disk::set_aside(
                    &path,
                    &error,
                    "the container keeps its files and volumes, but cannot be started",
                ),
            }
        }
        Ok(records)
    }

    pub(super) async fn save(&self, id: &ContainerId, record: &Record) -> Result<(), HostError> {
        let content = serde_json::to_vec(record);
        let (path, connections) = (file(&self.records, id), self.connections.clone());
        let write = move || {
            fs::create_dir_all(connections)?;
            if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
                make_dir(parent, 0o700).map_err(io::Error::other)?;
            }
            // The environment may hold passwords.
            swarm_disk::replace(&path, &content?, 0o600, Survives::PowerCut)
        };
        let written = tokio::task::spawn_blocking(write).await;
        let written = written.map_err(io::Error::other).flatten();
        written.map_err(|error| self.failed("saving the container", &error))
    }

    /// A record that a power cut brings back has no container, and is removed again.
    pub(super) fn remove(&self, id: &ContainerId) -> Result<(), HostError> {
        self.remove_connected(id)
            .and_then(|()| swarm_disk::remove(&file(&self.records, id)))
            .map_err(|error| self.failed("removing the container", &error))
    }

    pub(super) fn connected(&self, id: &ContainerId) -> Option<Connected> {
        serde_json::from_slice(&fs::read(file(&self.connections, id)).ok()?).ok()
    }

    pub(super) fn save_connected(&self, id: &ContainerId, connected: &Connected) -> io::Result<()> {
        let (path, content) = (file(&self.connections, id), serde_json::to_vec(connected)?);
        swarm_disk::replace(&path, &content, 0o600, Survives::Crash)
    }

    pub(super) fn remove_connected(&self, id: &ContainerId) -> io::Result<()> {
        swarm_disk::remove(&file(&self.connections, id))
    }

    /// Whether the host has booted, or was shut down, since an agent last handled the containers.
    pub(super) fn has_rebooted(&self) -> bool {
        !self.connections.exists()
    }

    pub(super) fn mark_boot(&self) -> io::Result<()> {
        fs::create_dir_all(&self.connections)
    }

    pub(super) fn mark_shutdown(&self) -> io::Result<()> {
        match fs::remove_dir_all(&self.connections) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn failed(&self, what: &str, error: &io::Error) -> HostError {
        failed_text(what, &format!("{}: {error}", self.records.display()))
    }
}

fn file(directory: &Path, id: &ContainerId) -> PathBuf {
    directory.join(format!("{id}.json"))
}
