//! The request by which a node attaches a standalone container to attachable networks. It states
//! all that the container is to have, so it can be repeated, and it also detaches.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::net::{Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use super::{Assignment, AssignmentKey, Assignments};
use crate::types::{AttachedContainer, Attachment};

/// The networks of one standalone container of the requesting node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachRequest {
    /// See [`AttachedContainer::id`].
    pub container: String,
    /// See [`AttachedContainer::names`].
    pub names: Vec<String>,
    /// The container is detached from all other networks.
    pub networks: Vec<WantedNetwork>,
    /// See [`AttachedContainer::has_net_admin`].
    pub has_net_admin: bool,
}

/// One network of an [`AttachRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedNetwork {
    /// The network's name, identifier or a prefix of that.
    pub network: String,
    /// `None` keeps the container's address, or takes a free one.
    pub address: Option<Ipv4Addr>,
    /// The same for IPv6.
    pub ipv6: Option<Ipv6Addr>,
    /// Its additional DNS names there.
    pub aliases: Vec<String>,
}

impl AttachRequest {
    /// Detaches a container from all networks.
    pub fn detach(container: &str) -> Self {
        Self {
            container: container.into(),
            ..Self::default()
        }
    }

    /// Asks for exactly what a container has.
    pub fn keep(container: &AttachedContainer) -> Self {
        let wanted = |attachment: &Attachment| WantedNetwork {
            network: attachment.network.as_str().into(),
            address: attachment.has_address().then_some(attachment.address),
            aliases: attachment.aliases.clone(),
            ipv6: attachment.ipv6.map(|it| it.address),
        };
        Self {
            container: container.id.clone(),
            names: container.names.clone(),
            has_net_admin: container.has_net_admin,
            networks: container.attachments.iter().map(wanted).collect(),
        }
    }
}

/// The requests that make the managers hold what the node's containers have. They differ after a
/// crash, after a request without a reply, and when a swarm is restored from a backup. Detaching
/// comes first, because it may free an address that is asked for.
pub fn corrections(
    present: &BTreeMap<String, AttachedContainer>,
    assignments: &Assignments,
) -> Vec<AttachRequest> {
    let first = AssignmentKey::Container(String::new());
    let mut held = BTreeMap::new();
    for (_, item) in assignments.range(first..) {
        if let Assignment::Container(container) = item {
            held.insert(&container.id, container);
        }
    }
    let gone = held.keys().filter(|id| !present.contains_key(id.as_str()));
    let differing = present.values().filter(|it| held.get(&it.id) != Some(it));
    gone.map(|id| AttachRequest::detach(id))
        .chain(differing.map(AttachRequest::keep))
        .collect()
}
