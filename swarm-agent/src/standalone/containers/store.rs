//! The files of standalone containers.
//!
//! | file | content | survives |
//! |---|---|---|
//! | `<state-dir>/standalone/ID.json` | the [`Record`] | a power cut |
//! | `<state-dir>/standalone/ID.stopped` | marks a stop on a full disk | a power cut |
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
use swarm_disk::Survives;
use swarm_model::standalone::{
    networking::{Connected, Networking},
    restart::Supervision,
};

use crate::{
    cluster::membership::failed_text,
    config::Options,
    state::{CONTAINERS_DIRECTORY as DIRECTORY, make_dir},
};

/// What the agent keeps of a container beside the executor's record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    pub(crate) name: String,
    /// The request that made it, with later updates. `inspect` shows it.
    pub(crate) request: ContainerCreate,
    pub(crate) networking: Networking,
    /// The identifiers that the networks of its endpoints had when its latest run ended.
    pub(crate) network_ids: BTreeMap<String, String>,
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
            match serde_json::from_slice::<Record>(&fs::read(&path)?) {
                Ok(mut record) => {
                    record.supervision.is_wanted &= !stop_marker(&path).exists();
                    records.insert(id, record);
                }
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
            swarm_disk::replace(&path, &content?, 0o600, Survives::PowerCut)?;
            match fs::remove_file(stop_marker(&path)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed.and_then(|()| swarm_disk::sync_parent(&path)),
            }
        };
        let written = tokio::task::spawn_blocking(write).await;
        let written = written.map_err(io::Error::other).flatten();
        written.map_err(|error| self.failed("saving the container", &error))
    }

    /// Saves a record of which only the supervision has changed. That the container is to stay
    /// stopped is saved on a full disk, too: a hard link takes neither a block nor an inode.
    pub(super) async fn save_supervision(
        &self,
        id: &ContainerId,
        record: &Record,
    ) -> Result<(), HostError> {
        let saved = self.save(id, record).await;
        if saved.is_ok() || record.supervision.is_wanted {
            return saved;
        }
        let path = file(&self.records, id);
        let mark = move || match fs::hard_link(&path, stop_marker(&path)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            Ok(()) | Err(_) => swarm_disk::sync_parent(&path),
        };
        let marked = tokio::task::spawn_blocking(mark).await;
        let marked = marked.map_err(io::Error::other).flatten();
        marked.map_err(|error| self.failed("saving the container", &error))
    }

    /// A record that a power cut brings back has no container, and is removed again.
    pub(super) fn remove(&self, id: &ContainerId) -> Result<(), HostError> {
        let path = file(&self.records, id);
        self.remove_connected(id)
            .and_then(|()| swarm_disk::remove(&path))
            .and_then(|()| swarm_disk::remove(&stop_marker(&path)))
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

fn stop_marker(record: &Path) -> PathBuf {
    record.with_extension("stopped")
}

#[cfg(test)]
mod tests {
    use swarm_model::standalone::restart::RestartPolicy;
    use swarm_samples::{copy_release, distinct_samples, lost_from, releases};

    use super::*;

    /// As 0.3.0 writes it. Every later release must read it.
    const STORED: &str = r#"{"name":"db",
        "request":{"Image":"postgres","HostConfig":{"RestartPolicy":{"Name":"on-failure"}}},
        "networking":{"shared_with":null,
            "endpoints":[{"network":"back","aliases":["sql"],"address":"172.18.0.9"}],
            "ports":[{"target":5432,"protocol":"Tcp","host_address":"127.0.0.1","host_ports":[5432,5440]}]},
        "supervision":{"policy":{"OnFailure":{"max_retries":3}},"auto_remove":false,"is_wanted":true,"restart_count":1},
        "domain_name":"example.org","named_volumes":["data"]}"#;

    #[tokio::test]
    async fn a_stored_record_is_read_and_a_damaged_one_is_set_aside() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::new(&crate::testing::options(directory.path(), &[]));
        let [id, damaged] = ["a1", "b2"].map(|id| ContainerId::new(id).unwrap());
        let record: Record = serde_json::from_str(STORED).unwrap();
        let policy = RestartPolicy::OnFailure { max_retries: 3 };
        assert!(record.supervision.is_wanted && record.named_volumes.contains("data"));
        assert_eq!(record.supervision.policy, policy);
        assert_eq!(record.networking.endpoints[0].aliases, ["sql"]);
        assert_eq!(record.networking.ports[0].host_ports, Some((5432, 5440)));
        store.save(&id, &record).await.unwrap();
        fs::write(file(&store.records, &damaged), &STORED[..50]).unwrap();
        assert_eq!(store.records().unwrap(), [(id, record)].into());
        assert!(store.records.join("b2.json.unreadable").exists());
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn a_stop_is_saved_on_a_full_disk() {
        use nix::mount::{MntFlags, MsFlags, mount, umount2};
        crate::testing::isolate();
        let directory = tempfile::tempdir().unwrap();
        let (top, tmpfs) = (directory.path(), Some("tmpfs"));
        let options = Some("size=64k,nr_inodes=100");
        mount(tmpfs, top, tmpfs, MsFlags::empty(), options).unwrap();
        let store = Store::new(&crate::testing::options(top, &[]));
        let id = ContainerId::new("a1").unwrap();
        let wanted: Record = serde_json::from_str(STORED).unwrap();
        let mut stopped = wanted.clone();
        stopped.supervision.is_wanted = false;
        store.save(&id, &wanted).await.unwrap();
        fs::write(top.join("ballast"), vec![1; 1 << 17]).unwrap_err();
        store.save_supervision(&id, &stopped).await.unwrap();
        store.save_supervision(&id, &wanted).await.unwrap_err();
        assert_eq!(store.records().unwrap()[&id], stopped);
        fs::remove_file(top.join("ballast")).unwrap();
        store.save_supervision(&id, &wanted).await.unwrap();
        assert_eq!(store.records().unwrap()[&id], wanted);
        umount2(top, MntFlags::MNT_DETACH).unwrap();
    }

    fn write_release(directory: &Path) -> io::Result<()> {
        let store = Store::new(&crate::testing::options(directory, &[]));
        let runtime = tokio::runtime::Runtime::new()?;
        let id = |number: usize| ContainerId::new(format!("c{number}")).unwrap();
        for (number, record) in distinct_samples().unwrap().iter().enumerate() {
            runtime.block_on(store.save(&id(number), record)).unwrap();
        }
        for (number, connected) in distinct_samples().unwrap().iter().enumerate() {
            store.save_connected(&id(number), connected)?;
        }
        Ok(())
    }

    #[test]
    fn the_containers_of_every_release_are_read_whole() {
        for release in releases("standalone", write_release).unwrap() {
            let copy = tempfile::tempdir().unwrap();
            copy_release(&release, copy.path()).unwrap();
            let store = Store::new(&crate::testing::options(copy.path(), &[]));
            let files = |part| {
                fs::read_dir(release.join(part)).unwrap().map(|entry| {
                    let path = entry.unwrap().path();
                    let id = ContainerId::new(path.file_stem().unwrap().to_str().unwrap());
                    (id.unwrap(), path)
                })
            };
            let records = store.records().unwrap();
            for (id, file) in files("state/standalone") {
                assert_eq!(lost_from(&file, &records.get(&id)).unwrap(), None);
            }
            for (id, file) in files("run/standalone") {
                assert_eq!(lost_from(&file, &store.connected(&id)).unwrap(), None);
            }
        }
    }
}
