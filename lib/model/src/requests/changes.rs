//! Requests of the control API that are no specification of an object.

use alloc::string::String;
use core::{net::Ipv4Addr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    ca::SigningRoot,
    id::{NetworkId, NodeId, ServiceId},
    types::{Cluster, ClusterSpec, Version},
};

/// A change of the cluster's settings, tokens or root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterChange {
    /// The version that the change is based on.
    pub version: Version,
    /// The new settings.
    pub spec: ClusterSpec,
    /// The secrets to replace.
    pub rotation: TokenRotation,
    /// The root to rotate to. It does not become part of the settings.
    pub root: Option<SigningRoot>,
}

impl ClusterChange {
    /// The change that leaves `cluster` as it is.
    pub fn based_on(cluster: &Cluster) -> Self {
        Self {
            version: cluster.meta.version,
            spec: cluster.spec.clone(),
            rotation: TokenRotation::default(),
            root: None,
        }
    }
}

/// Which secrets to replace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TokenRotation {
    /// The worker token.
    pub worker: bool,
    /// The manager token.
    pub manager: bool,
    /// The key that unlocks managers, if they are locked.
    pub unlock_key: bool,
}

/// Which tasks to list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskScope {
    /// All of them.
    All,
    /// Those of a service.
    Service(ServiceId),
    /// Those placed on a node.
    Node(NodeId),
}

/// A change of a volume's home. Nodes are named as users name them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeChange {
    /// Copy the data to this node, with all that is mounted beside it.
    Move(String),
    /// Abort the move.
    Cancel,
    /// Make a node the home, and copy nothing.
    Adopt {
        /// The node.
        node: String,
        /// Whether to begin with an empty volume, and not with the node's copy.
        is_empty: bool,
        /// See [`crate::types::Volume::is_pinned`].
        is_pinned: bool,
    },
    /// Take that pin back.
    Unpin,
    /// Renew the standby copy now.
    Sync {
        /// Also if the source looks wiped.
        is_forced: bool,
    },
    /// Make a node's standby copy the data, with the rest of its group.
    Promote {
        /// The node.
        node: String,
        /// The standby copy that the node has reported.
        copy: crate::types::Generation,
    },
}

/// An allocation to return to its plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leftover {
    /// The network for which it was requested.
    pub network: NetworkId,
    /// The plugin's name.
    pub plugin: String,
    /// The identifier of an IPAM plugin's pool. It is empty for a driver's allocation.
    pub pool: String,
    /// An address of that pool, or `None` for the pool itself.
    pub address: Option<Ipv4Addr>,
}

/// How long the workers of a restored swarm keep their tasks without a session. The operator may
/// have to point each one to the new manager, and a task that is moved meanwhile leaves its
/// volumes behind.
pub const REJOIN_GRACE: Duration = Duration::from_mins(15);
