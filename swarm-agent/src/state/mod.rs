//! The agent's files: which node this host is, and the last assignments and states of its tasks,
//! with which the next agent continues while no manager is reachable. Files are replaced
//! atomically; after a crash either the old or the new content is there.

mod bans;
mod containers;
mod machine;
mod parsed;
mod tasks;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, SocketAddr},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
pub(crate) use swarm_agent_session::KnownManager;
use swarm_disk::Survives;
use swarm_model::{
    assignments::{Assignment, AssignmentKey, Assignments},
    id::NodeId,
};

pub(crate) use self::bans::{BanList, BanScope};
pub(crate) use self::containers::{CONTAINERS_DIRECTORY, ContainerDefinition};
pub(crate) use self::machine::Machine;
use self::parsed::Parsed;
pub(crate) use self::tasks::{LocalTask, LocalTasks};
use crate::host::interfaces::Announced;

const SWITCHED_PEERS_FILE: &str = "switched-peers.json";

/// What to do about a lost part of the node's identity, which nothing on this host can rebuild.
pub(crate) const RECOVERY: &str = "Put a copy of the file back and restart the agent. Without a copy, the node has to leave the swarm, which keeps its volumes, and join again. On the only manager, first save the swarm with `swarm-agent shutdown` and `swarm-manager recover --backup FILE`, and afterwards `swarm-manager restore` it";

/// Why state could not be kept or read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateError {
    /// The file system refused.
    #[error("{}: {source}", path.display())]
    Io {
        /// Which file or directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The file is not what we wrote.
    #[error("{} is damaged ({source}). {RECOVERY}", path.display())]
    Damaged {
        /// Which file.
        path: PathBuf,
        /// What does not parse.
        source: serde_json::Error,
    },
    /// The host has been a node, and the file that says which one is gone.
    #[error("{} is missing. {RECOVERY}", path.display())]
    Missing {
        /// Which file.
        path: PathBuf,
    },
    /// The files may mean something that this agent does not know.
    #[error(
        "{} was written by swarm-agent {written_by} in format {version}, this agent reads formats up to {FORMAT}: install that version or a later one",
        path.display()
    )]
    Newer {
        /// The state directory.
        path: PathBuf,
        /// The format of its files.
        version: u32,
        /// The agent that wrote them.
        written_by: String,
    },
}

/// Format of the agent's files. It rises only when an older agent would misread them: a field that
/// it may ignore changes nothing.
const FORMAT: u32 = 1;

/// Content of `format.json`: what the files beside it are written in. Files of 0.1.0 have none and
/// are of format 1.
#[derive(Debug, Serialize, Deserialize)]
struct Format {
    version: u32,
    written_by: String,
}

/// The identity of this host as a node. Its role is not stored here, because the certificate
/// contains it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeState {
    /// Common name of the certificate.
    pub(crate) node_id: NodeId,
    /// Where the manager listens, if this is one.
    pub(crate) listen_addr: SocketAddr,
    /// Where others reach this node's manager.
    pub(crate) advertise_addr: SocketAddr,
    /// Where others send this node's VXLAN packets.
    pub(crate) data_path_addr: IpAddr,
    /// Whether a NAT translates that address, so that it is none of this host's own.
    #[serde(default)]
    pub(crate) behind_nat: bool,
    /// UDP port of the data path.
    pub(crate) data_path_port: u16,
    /// Managers to open a session with, the last good one first.
    pub(crate) managers: Vec<KnownManager>,
}

impl NodeState {
    /// Where others reach this node's data path.
    pub(crate) const fn announced(&self) -> Announced {
        Announced {
            address: self.data_path_addr,
            listen: self.listen_addr,
            behind_nat: self.behind_nat,
        }
    }

    /// The host has another address now.
    pub(crate) fn move_to(&mut self, addr: SocketAddr) {
        let old = std::mem::replace(&mut self.advertise_addr, addr);
        if self.data_path_addr == old.ip() {
            self.data_path_addr = addr.ip();
        }
        for manager in self.managers.iter_mut().filter(|it| it.addr == old) {
            manager.addr = addr;
        }
    }
}

/// New content of a file. Writing it blocks until the disk has it.
#[derive(Debug)]
pub(crate) struct PendingWrite {
    path: PathBuf,
    content: Vec<u8>,
}

impl PendingWrite {
    fn new<T: Serialize>(path: PathBuf, value: &T) -> Result<Self, StateError> {
        match serde_json::to_vec(value) {
            Ok(content) => Ok(Self { path, content }),
            Err(source) => Err(StateError::Damaged { path, source }),
        }
    }

    /// Replaces the file.
    pub(crate) fn write(self) -> Result<(), StateError> {
        write_atomic(&self.path, &self.content, 0o600)
    }
}

/// The agent's files.
#[derive(Clone, Debug)]
pub(crate) struct StateDir {
    root: PathBuf,
    /// One writer of `node.json` at a time.
    writing: Arc<Mutex<()>>,
    assignments: Arc<Parsed<Assignments>>,
}

impl StateDir {
    /// Makes the directory, readable by root and passable by the manager's user.
    pub(crate) fn open(root: &Path) -> Result<Self, StateError> {
        make_dir(root, 0o711)?;
        Ok(Self::at(root))
    }

    /// The directory as it is, which need not exist.
    pub(crate) fn at(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            writing: Arc::default(),
            assignments: Arc::default(),
        }
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Which node this host is; `None` outside a swarm.
    pub(crate) fn node(&self) -> Result<Option<NodeState>, StateError> {
        let format: Option<Format> =
            self.rebuildable("format.json", "assuming this version's format")?;
        if let Some(Format {
            version,
            written_by,
        }) = format.filter(|it| it.version > FORMAT)
        {
            let path = self.root.clone();
            return Err(StateError::Newer {
                path,
                version,
                written_by,
            });
        }
        let path = self.root.join("node.json");
        // Without this check the host would seem to be in no swarm, and `swarm init` would delete
        // its Raft state. Only a node that has had a session has assignments.
        match read_json(&path)? {
            None if self.root.join("assignments.json").exists() => {
                Err(StateError::Missing { path })
            }
            node => Ok(node),
        }
    }

    /// Reads a file without which the node can run. A damaged one is set aside.
    fn rebuildable<T: DeserializeOwned>(
        &self,
        name: &str,
        consequence: &str,
    ) -> Result<Option<T>, StateError> {
        match read_json(&self.root.join(name)) {
            Err(StateError::Damaged { path, source }) => {
                swarm_disk::set_aside(&path, &source, consequence);
                Ok(None)
            }
            read => read,
        }
    }

    /// Saves which node this host is.
    pub(crate) fn save_node(&self, node: &NodeState) -> Result<(), StateError> {
        let _alone = self.writing.lock();
        let format = Format {
            version: FORMAT,
            written_by: env!("CARGO_PKG_VERSION").to_owned(),
        };
        write_json(&self.root.join("format.json"), &format)?;
        write_json(&self.root.join("node.json"), node)
    }

    /// Saves where the managers are, if this host still is a node: those it joined through may be
    /// gone when the agent starts again.
    pub(crate) fn save_managers(&self, managers: &[KnownManager]) -> Result<(), StateError> {
        self.change_node(|node| node.managers = managers.to_vec())
    }

    /// Writes nothing unless the host is a node and `change` changes it.
    pub(crate) fn change_node(
        &self,
        change: impl FnOnce(&mut NodeState),
    ) -> Result<(), StateError> {
        let _alone = self.writing.lock();
        let Some(before) = self.node()? else {
            return Ok(());
        };
        let mut node = before.clone();
        change(&mut node);
        if node == before {
            return Ok(());
        }
        write_json(&self.root.join("node.json"), &node)
    }

    /// Whether any part of a Raft state is on disk. A directory that cannot be read may have one.
    pub(crate) fn has_manager_state(&self) -> bool {
        let may_exist = |name| {
            self.root
                .join("manager")
                .join(name)
                .try_exists()
                .unwrap_or(true)
        };
        ["raft.redb", "raft.journal", "snapshots"]
            .into_iter()
            .any(may_exist)
    }

    /// Forgets the manager's data: the node is a worker from now on.
    pub(crate) fn forget_manager(&self) -> Result<(), StateError> {
        remove(&self.root.join("manager"), |path| fs::remove_dir_all(path))
    }

    /// The files of [`Self::assignments`] and [`Self::local_tasks`].
    pub(crate) fn task_files(&self) -> [PathBuf; 2] {
        ["assignments.json", "tasks.json"].map(|name| self.root.join(name))
    }

    /// The assignments of the last session; `None` if there was none, or if they cannot be read.
    /// The managers send them again, so an unreadable file is only put aside.
    pub(crate) fn assignments(&self) -> Result<Option<Assignments>, StateError> {
        let consequence =
            "tasks and packets stay as they are until a manager has sent the assignments again";
        self.assignments
            .of(&self.root.join("assignments.json"), || {
                let all: Option<Vec<(AssignmentKey, Assignment)>> =
                    self.rebuildable("assignments.json", consequence)?;
                Ok(all.map(|all| all.into_iter().collect()))
            })
    }

    /// The file that stores the assignments, except for secrets and configs: those never touch the
    /// disk.
    pub(crate) fn assignments_file<'a>(
        &self,
        assignments: impl IntoIterator<Item = (&'a AssignmentKey, &'a Assignment)>,
    ) -> Result<PendingWrite, StateError> {
        let is_file = |item: &Assignment| matches!(item, Assignment::File(_));
        let kept = assignments.into_iter().filter(|(_, item)| !is_file(item));
        let kept: Vec<_> = kept.collect();
        PendingWrite::new(self.root.join("assignments.json"), &kept)
    }

    /// What was known of this node's tasks; empty if there were none.
    pub(crate) fn local_tasks(&self) -> Result<LocalTasks, StateError> {
        let tasks =
            self.rebuildable("tasks.json", "the tasks are recognised by their containers")?;
        Ok(tasks.unwrap_or_default())
    }

    /// The file that stores what is known of this node's tasks.
    pub(crate) fn local_tasks_file(&self, tasks: &LocalTasks) -> Result<PendingWrite, StateError> {
        PendingWrite::new(self.root.join("tasks.json"), tasks)
    }

    /// The peers from before the upgrade with which this node no longer exchanges clear text.
    pub(crate) fn switched_peers(&self) -> Result<BTreeSet<NodeId>, StateError> {
        let consequence = "nodes from before 0.7.0 get clear text until their next handshake";
        let peers = self.rebuildable(SWITCHED_PEERS_FILE, consequence)?;
        Ok(peers.unwrap_or_default())
    }

    /// Stores [`Self::switched_peers`].
    pub(crate) fn save_switched_peers(&self, peers: &BTreeSet<NodeId>) -> Result<(), StateError> {
        write_json(&self.root.join(SWITCHED_PEERS_FILE), peers)
    }

    /// Forgets the swarm: identity, assignments and the manager's data; as much of it as can be
    /// removed.
    pub(crate) fn forget(&self) -> Result<(), StateError> {
        let _alone = self.writing.lock();
        let files = [
            "assignments.json",
            "assignments.json.unreadable",
            "tasks.json",
            "tasks.json.unreadable",
            "format.json",
            "format.json.unreadable",
            "node.json",
            SWITCHED_PEERS_FILE,
            machine::MACHINE_FILE,
            machine::DUPLICATE_FILE,
        ];
        let directories = ["certificates", "manager"];
        let files = files.map(|name| remove(&self.root.join(name), |path| fs::remove_file(path)));
        let directories =
            directories.map(|name| remove(&self.root.join(name), |path| fs::remove_dir_all(path)));
        // Or a power cut could bring the node back without its certificate.
        let synced = remove(&self.root.join("node.json"), swarm_disk::sync_parent);
        files
            .into_iter()
            .chain(directories)
            .chain([synced])
            .collect()
    }
}

/// Makes a directory and its parents; sets the mode of the last one.
pub(crate) fn make_dir(path: &Path, mode: u32) -> Result<(), StateError> {
    let is_new = !path.exists();
    fs::create_dir_all(path)
        .and_then(|()| {
            if is_new {
                swarm_disk::sync_parent(path)
            } else {
                Ok(())
            }
        })
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(mode)))
        .map_err(|source| StateError::Io {
            path: path.to_owned(),
            source,
        })
}

/// Writes a file so that after a crash either the old or the whole new content is there.
pub(crate) fn write_atomic(path: &Path, content: &[u8], mode: u32) -> Result<(), StateError> {
    swarm_disk::replace(path, content, mode, Survives::PowerCut).map_err(|source| StateError::Io {
        path: path.to_owned(),
        source,
    })
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, StateError> {
    match fs::read(path) {
        Ok(content) => serde_json::from_slice(&content)
            .map(Some)
            .map_err(|source| StateError::Damaged {
                path: path.to_owned(),
                source,
            }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(StateError::Io {
            path: path.to_owned(),
            source,
        }),
    }
}

fn write_json<T: Serialize>(path: &Path, value: &T) -> Result<(), StateError> {
    PendingWrite::new(path.to_owned(), value)?.write()
}

fn remove(path: &Path, how: impl FnOnce(&Path) -> io::Result<()>) -> Result<(), StateError> {
    match how(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(StateError::Io {
            path: path.to_owned(),
            source: error,
        }),
        Ok(()) | Err(_) => Ok(()),
    }
}
