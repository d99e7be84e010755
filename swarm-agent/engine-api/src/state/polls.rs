//! What the nodes have last replied to the requests that many viewers repeat.

use std::collections::BTreeSet;

use swarm_api::traffic::{Failure, LastNetworkTest, OfNode};
use swarm_model::{agent_call::ReplyItem, id::NodeId, types::Node};
use tokio::sync::watch;

use super::shared::Shared;

/// The replies of many nodes to one request. Both lists are ordered by hostname.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    pub(crate) items: Vec<(Node, Vec<ReplyItem>)>,
    pub(crate) failures: Vec<OfNode<Failure>>,
}

/// Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Polls {
    /// By the nodes that were asked.
    pub(crate) usage: Shared<BTreeSet<NodeId>, Replies>,
    pub(crate) containers: Shared<(), Replies>,
    pub(crate) volumes: Shared<(), Replies>,
    pub(crate) network_test: watch::Sender<LastNetworkTest>,
}
