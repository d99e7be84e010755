//! The object model, with SwarmKit's objects. The user's specification (`*Spec`) is kept apart from
//! what managers decided or observed.

mod ban;
pub mod cluster;
mod condition;
mod feature_level;
mod ingress_address;
mod local_image;
pub mod logs;
pub mod network;
pub mod node;
mod release;
mod resources;
pub mod secret_config;
pub mod service;
pub mod stored_conditions;
mod task;
mod user;
mod volume;

use alloc::{collections::BTreeMap, string::String};

pub use ban::*;
pub use cluster::*;
pub use condition::*;
pub use feature_level::FeatureLevel;
pub use ingress_address::*;
pub use local_image::LocalImage;
pub use logs::*;
pub use network::announcement::*;
pub use network::driver::{NetworkDriver, Scopes};
pub use network::endpoint::*;
pub use network::ipv6::*;
pub use network::subnet::{InvalidSubnet, Subnet};
pub use network::*;
pub use node::*;
pub use release::*;
pub use resources::*;
pub use secret_config::*;
use serde::{Deserialize, Serialize};
pub use service::*;
pub use stored_conditions::legacy;
pub use task::*;
pub use user::*;
pub use volume::*;

use crate::time::Timestamp;

/// Key-value labels. The map is ordered, so that equal objects have equal encodings.
pub type Labels = BTreeMap<String, String>;

/// The version of an object: the Raft index of its last write. A request to change an object names
/// the version it was made from, and is refused ("update out of sequence") if the specification has
/// changed since.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Version(pub u64);

/// Fields that every object has. The store sets the version and the times when it applies a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Meta {
    /// Raft index of the last write.
    pub version: Version,
    /// When the object was first stored.
    pub created_at: Timestamp,
    /// When the object was last stored.
    pub updated_at: Timestamp,
    /// The last version that had another specification: a change that was requested from it, or
    /// from an older one, comes too late. For a new object, an index before its first version.
    /// `None` if an earlier release stored the object; then only the current version is known to
    /// have the current specification.
    pub older_spec: Option<Version>,
}

impl Meta {
    /// Whether version `seen` of the object has the current specification. Managers write new
    /// versions with the same specification when they store addresses, states or the progress of an
    /// update.
    pub fn has_spec_of(&self, seen: Version) -> bool {
        let since = self
            .older_spec
            .map_or(self.version, |older| Version(older.0.saturating_add(1)));
        (since..=self.version).contains(&seen)
    }

    /// The fields of a new object that users can change. `index` is the store's index; every
    /// version of the object will be higher.
    pub fn of_new_object(index: u64) -> Self {
        Self {
            older_spec: Some(Version(index)),
            ..Self::default()
        }
    }

    /// Orders tasks by age, also those that were made after a clock had been set back. Their
    /// specification never changes.
    pub fn age(&self) -> (Option<Version>, Timestamp) {
        (self.older_spec, self.created_at)
    }

    /// Records that the specification changes. Must be called with every change of it.
    pub fn note_new_spec(&mut self) {
        self.older_spec = Some(self.version);
    }
}

/// The name and labels a user gives an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Annotations {
    /// Unique among the objects of a kind. Nodes are an exception.
    pub name: String,
    /// The user's labels.
    pub labels: Labels,
}

/// The label that names the stack of a service, network, secret or config.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";
/// The label with the image of a stack's service, as its file names it.
pub const STACK_IMAGE_LABEL: &str = "com.docker.stack.image";

impl Annotations {
    /// The stack that the object belongs to, or empty.
    pub fn stack(&self) -> &str {
        self.labels.get(STACK_LABEL).map_or("", String::as_str)
    }
}
