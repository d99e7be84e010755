//! The data types of writes: objects of any kind, changes to them, the transaction in one Raft
//! entry, and the events that result from applying it.

use alloc::{boxed::Box, string::String, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

use super::Conflict;
use crate::{
    id::{ClusterId, FileId, NetworkId, NodeId, ServiceId, TaskId},
    time::Timestamp,
    types::{
        BanShard, Cluster, FileKind, Meta, Network, Node, Release, ReleaseId, Revision, Service,
        StoredFile, Task, TaskProgress, User, Version, Volume,
    },
};

/// Kind of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// The cluster.
    Cluster,
    /// A node.
    Node,
    /// A service.
    Service,
    /// A task.
    Task,
    /// A network.
    Network,
    /// A secret or a config.
    File(FileKind),
    /// The home of a volume.
    Volume,
    /// A shard of the bans.
    Bans,
    /// A user.
    User,
    /// A release.
    Release,
    /// A release's change of a service.
    Revision,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cluster => "cluster",
            Self::Node => "node",
            Self::Service => "service",
            Self::Task => "task",
            Self::Network => "network",
            Self::File(kind) => kind.name(),
            Self::Volume => "volume",
            Self::Bans => "ban shard",
            Self::User => "user",
            Self::Release => "release",
            Self::Revision => "revision",
        })
    }
}

/// Identifier of an object of any kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectId {
    /// The cluster.
    Cluster(ClusterId),
    /// A node.
    Node(NodeId),
    /// A service.
    Service(ServiceId),
    /// A task.
    Task(TaskId),
    /// A network.
    Network(NetworkId),
    /// A secret or a config.
    File(FileKind, FileId),
    /// The home of the volume with this name.
    Volume(String),
    /// The shard of the bans with this number.
    Bans(u8),
    /// The user with this name.
    User(String),
    /// A release.
    Release(Box<ReleaseId>),
    /// A release's change of the service with this name.
    Revision(Box<(ReleaseId, String)>),
}

impl ObjectId {
    /// The kind of the object.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Cluster(_) => Kind::Cluster,
            Self::Node(_) => Kind::Node,
            Self::Service(_) => Kind::Service,
            Self::Task(_) => Kind::Task,
            Self::Network(_) => Kind::Network,
            Self::File(kind, _) => Kind::File(*kind),
            Self::Volume(_) => Kind::Volume,
            Self::Bans(_) => Kind::Bans,
            Self::User(_) => Kind::User,
            Self::Release(_) => Kind::Release,
            Self::Revision(_) => Kind::Revision,
        }
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = match self {
            Self::Cluster(id) => id.as_str(),
            Self::Node(id) => id.as_str(),
            Self::Service(id) => id.as_str(),
            Self::Task(id) => id.as_str(),
            Self::Network(id) => id.as_str(),
            Self::File(_, id) => id.as_str(),
            Self::Volume(name) | Self::User(name) => name,
            Self::Release(id) => return write!(f, "{} {id}", self.kind()),
            Self::Revision(id) => return write!(f, "{} in release {}", id.1, id.0),
            Self::Bans(number) => return write!(f, "{} {number}", self.kind()),
        };
        write!(f, "{} {id}", self.kind())
    }
}

/// An object of any kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::large_enum_variant,
    reason = "objects are moved once, from a log entry into the tables"
)]
pub enum Object {
    /// The cluster.
    Cluster(Cluster),
    /// A node.
    Node(Node),
    /// A service. With its two specifications it would double the size of every task that is moved
    /// as an object.
    Service(Box<Service>),
    /// A task.
    Task(Task),
    /// A network.
    Network(Network),
    /// A secret or a config.
    File(StoredFile),
    /// The home of a volume.
    Volume(Volume),
    /// A shard of the bans.
    Bans(BanShard),
    /// A user.
    User(User),
    /// A release.
    Release(Release),
    /// A release's change of a service.
    Revision(Box<Revision>),
}

impl Object {
    /// The object's identifier.
    pub fn id(&self) -> ObjectId {
        match self {
            Self::Cluster(object) => ObjectId::Cluster(object.id.clone()),
            Self::Node(object) => ObjectId::Node(object.id.clone()),
            Self::Service(object) => ObjectId::Service(object.id.clone()),
            Self::Task(object) => ObjectId::Task(object.id.clone()),
            Self::Network(object) => ObjectId::Network(object.id.clone()),
            Self::File(object) => ObjectId::File(object.kind, object.id.clone()),
            Self::Volume(object) => ObjectId::Volume(object.name.clone()),
            Self::Bans(object) => ObjectId::Bans(object.number),
            Self::User(object) => ObjectId::User(object.spec.name.clone()),
            Self::Release(object) => ObjectId::Release(Box::new(object.id.clone())),
            Self::Revision(object) => {
                ObjectId::Revision(Box::new((object.release.clone(), object.service.clone())))
            }
        }
    }

    /// Version and times.
    pub fn meta(&self) -> Meta {
        match self {
            Self::Cluster(object) => object.meta,
            Self::Node(object) => object.meta,
            Self::Service(object) => object.meta,
            Self::Task(object) => object.meta,
            Self::Network(object) => object.meta,
            Self::File(object) => object.meta,
            Self::Volume(object) => object.meta,
            Self::Bans(object) => object.meta,
            Self::User(object) => object.meta,
            Self::Release(object) => object.meta,
            Self::Revision(object) => object.meta,
        }
    }

    pub(super) fn meta_mut(&mut self) -> &mut Meta {
        match self {
            Self::Cluster(object) => &mut object.meta,
            Self::Node(object) => &mut object.meta,
            Self::Service(object) => &mut object.meta,
            Self::Task(object) => &mut object.meta,
            Self::Network(object) => &mut object.meta,
            Self::File(object) => &mut object.meta,
            Self::Volume(object) => &mut object.meta,
            Self::Bans(object) => &mut object.meta,
            Self::User(object) => &mut object.meta,
            Self::Release(object) => &mut object.meta,
            Self::Revision(object) => &mut object.meta,
        }
    }
}

/// One write. `expect` is the version that the writer saw. `None` writes without a check, and
/// version 0 means that the object must not exist yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::large_enum_variant,
    reason = "most changes are puts; boxing would cost an allocation for each"
)]
pub enum Change {
    /// Stores a whole object.
    Put {
        /// The object. The store sets its [`Meta`].
        object: Object,
        /// The version the writer saw.
        expect: Option<Version>,
    },
    /// Changes the progress of a task, without its specification. Managers of the first feature
    /// level do not know this change.
    Advance {
        /// The task.
        id: TaskId,
        /// What changes.
        progress: TaskProgress,
        /// The version the writer saw.
        expect: Option<Version>,
    },
    /// Removes an object. If the object does not exist, the change is refused unless `expect` is
    /// `None`.
    Remove {
        /// The object to remove.
        id: ObjectId,
        /// The version the writer saw.
        expect: Option<Version>,
    },
}

/// Changes that are applied all together or not at all. One Raft entry contains one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Transaction {
    /// The time by the clock of the manager that proposed it. It becomes the objects' time of
    /// creation or change.
    pub now: Timestamp,
    /// The changes, in order.
    pub changes: Vec<Change>,
    /// Who asked for them, for events alone. Empty if the managers did.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub author: String,
}

impl Transaction {
    /// A transaction without changes.
    pub fn new(now: Timestamp) -> Self {
        Self {
            now,
            ..Self::default()
        }
    }

    /// Names the author.
    #[must_use]
    pub fn by(self, author: impl Into<String>) -> Self {
        let author = author.into();
        Self { author, ..self }
    }

    /// Whether there are no changes.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Adds an object that must not exist yet.
    #[must_use]
    pub fn create(mut self, object: Object) -> Self {
        self.changes.push(Change::Put {
            object,
            expect: Some(Version(0)),
        });
        self
    }

    /// Adds a new value of an object whose current version is `expect`.
    #[must_use]
    pub fn put(mut self, object: Object, expect: Version) -> Self {
        self.changes.push(Change::Put {
            object,
            expect: Some(expect),
        });
        self
    }

    /// Adds the removal of an object whose current version is `expect`.
    #[must_use]
    pub fn remove(mut self, id: ObjectId, expect: Version) -> Self {
        self.changes.push(Change::Remove {
            id,
            expect: Some(expect),
        });
        self
    }
}

/// The result of one change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "short-lived; handed to watchers right after apply"
)]
pub enum Event {
    /// An object was created.
    Created(Object),
    /// An object was changed.
    Updated {
        /// The object before the change.
        old: Object,
        /// The object after the change.
        new: Object,
    },
    /// An object was removed.
    Removed(Object),
}

/// Why a transaction was refused. None of its changes was applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The object has changed since the writer read it.
    #[error("{id} is at version {}, not {}", found.0, expected.0)]
    Stale {
        /// The object.
        id: ObjectId,
        /// The version that the writer saw.
        expected: Version,
        /// The stored version. 0 if the object does not exist.
        found: Version,
    },
    /// Another object of this kind has the name.
    #[error("{kind} {name} already exists")]
    NameTaken {
        /// The kind.
        kind: Kind,
        /// The name.
        name: String,
    },
    /// The checks of the request passed, but a transaction that was committed since then conflicts
    /// with it.
    #[error(transparent)]
    Overtaken(#[from] Conflict),
    /// The transaction would create a second cluster object.
    #[error("the store holds cluster {found} already")]
    SecondCluster {
        /// The cluster that is stored.
        found: ClusterId,
    },
}
