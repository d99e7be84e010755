//! The services that mount a volume, and which of them may write to one copy.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use super::VolumePolicy;
use crate::id::NodeId;

/// Mounts below these directories have logs, caches and temporary files.
const SCRATCH_DIRECTORIES: [&str; 5] = ["/run", "/tmp", "/var/cache", "/var/log", "/var/run"];

/// A service that mounts a volume, or did until it was removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeUser {
    /// The service's name, which a new deployment has too.
    pub service: String,
    /// Its policy.
    pub policy: VolumePolicy,
    /// Whether it writes, and beside whom.
    pub access: VolumeAccess,
    /// Whether it exists and wants tasks with the volume.
    pub is_active: bool,
    /// Whether it exists and names the volume, also without a task.
    pub is_deployed: bool,
    /// Whether its replicas spread over the nodes, each with a volume of this name.
    pub has_replicas: bool,
    /// The kind of its program, by its command or by the reports about its tasks.
    pub program_kind: ProgramKind,
    /// The slot that follows the volume, if the service has further writing replicas.
    pub slot: Option<u64>,
    /// The copies that the further replicas have last written, at most one for each node.
    pub replicas: Vec<ReplicaCopy>,
    /// The source of its mount, with the templates.
    pub source: String,
    /// The target of its mount.
    pub target: String,
    /// A hash of image repository, entrypoint, arguments and mount. Services with the same one count
    /// as replicas of one. A job has none.
    pub program: Option<u64>,
    /// Whether its label admits no other writer.
    pub is_sole_writer: bool,
    /// Whether the home has drawn no writing task of it, or another instance has run there since. A
    /// job stays a newcomer.
    pub is_newcomer: bool,
}

impl VolumeUser {
    /// Whether no copy may draw tasks of both, which may be the same service.
    pub fn excludes(&self, other: &Self, policy: VolumePolicy) -> bool {
        (self.is_sole_writer || other.is_sole_writer || self.is_instance_of(other))
            && !self.access.tolerates_writers(policy)
            && !other.access.tolerates_writers(policy)
    }

    /// Whether a task of one also waits while a task of the other has the copy.
    pub fn waits_for(&self, other: &Self, policy: VolumePolicy) -> bool {
        let has_label = policy.admits_one_writer() || self.is_sole_writer || other.is_sole_writer;
        self.excludes(other, policy) && (has_label || self.is_same_database(other))
    }

    /// Whether two services under `auto` run one database with one replica each, as after a rename.
    pub fn is_same_database(&self, other: &Self) -> bool {
        let both = [self, other];
        let is_single = |user: &&Self| user.policy == VolumePolicy::Auto && !user.has_replicas;

        self.service != other.service
            && self.is_instance_of(other)
            && both.iter().all(is_single)
            && both.iter().any(|user| user.is_database())
    }

    /// Whether it runs a known database server.
    pub fn is_database(&self) -> bool {
        self.program_kind.is_database()
    }

    /// Whether it can write to the volume.
    pub fn writes(&self) -> bool {
        self.access != VolumeAccess::ReadOnly
    }

    /// Whether `auto` protects what it writes: one copy, outside the directories of logs and caches.
    pub(super) fn is_protected(&self) -> bool {
        let mut scratch = SCRATCH_DIRECTORIES.into_iter();
        self.policy == VolumePolicy::Auto
            && self.writes()
            && !self.has_replicas
            && !scratch.any(|directory| is_below(&self.target, directory))
    }

    /// Whether the tasks of both count as replicas of one service.
    pub fn is_instance_of(&self, other: &Self) -> bool {
        self.service == other.service || (self.program.is_some() && self.program == other.program)
    }
}

/// The copy of a further writing replica, which prefers that node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaCopy {
    /// The replica's slot.
    pub slot: u64,
    /// The node.
    pub node: NodeId,
}

/// A service's access to a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeAccess {
    /// A leader of 0.4.0 has written the record.
    #[default]
    Unknown,
    /// The service only reads.
    ReadOnly,
    /// A copy draws one instance of the service.
    Exclusive,
    /// The service wrote beside another before 0.6.0, and may go on, even as its instance. A strict
    /// policy ends that.
    Colocated,
    /// The service wrote beside others under a strict policy of 0.4.0, and may go on. The tasks of one slot
    /// still exclude each other.
    Inherited,
    /// Its label consents to any number of writers.
    Shared,
}

impl VolumeAccess {
    /// Whether the service's tasks may be drawn to a copy that another instance writes to.
    pub fn tolerates_writers(self, policy: VolumePolicy) -> bool {
        match self {
            Self::Unknown | Self::ReadOnly | Self::Inherited | Self::Shared => true,
            Self::Colocated => !policy.admits_one_writer(),
            Self::Exclusive => false,
        }
    }
}

/// The kind of program that a container runs, as far as that matters for its data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProgramKind {
    #[default]
    Other,
    /// A database server. Two of them corrupt one directory.
    Database,
    /// A database server that is mostly used as a cache: Redis or Valkey.
    MemoryStore,
    /// A reverse proxy. It can get its certificates again, and all other services wait while it does.
    Proxy,
}

impl ProgramKind {
    /// Whether nothing is known about the program.
    pub const fn is_other(&self) -> bool {
        matches!(self, Self::Other)
    }

    /// Whether it is a known database server.
    pub const fn is_database(self) -> bool {
        matches!(self, Self::Database | Self::MemoryStore)
    }
}

/// Whether an absolute path is `directory`, or lies below it.
pub fn is_below(path: &str, directory: &str) -> bool {
    let rest = path.strip_prefix(directory);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
