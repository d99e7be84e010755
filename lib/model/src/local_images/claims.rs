//! Which image a name means. The order is the registry, then the managers, then the workers; among
//! nodes of one role, the one that tagged it last.

use alloc::{collections::BTreeMap, vec::Vec};

use crate::{
    agent_call::ImageInfo,
    id::NodeId,
    image_reference::{self, ImageReference},
    types::{LocalImage, Node, NodeState, Role},
};

/// Longest media type, operating system or architecture that a node may report.
const MAX_TEXT_LEN: usize = 127;

/// What each node that has replied stores under a name.
pub type Replies = BTreeMap<NodeId, Option<ImageInfo>>;

/// What a registry replied about a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegistryReply {
    Found,
    NotFound,
    /// It wants other credentials. Docker Hub says so for every repository that does not exist.
    Denied,
    /// It did not reply.
    Unreachable,
    /// It replied with an error.
    Failed,
}

fn is_manager(node: &Node) -> bool {
    node.spec.role == Role::Manager
}

/// The nodes to ask for a name.
pub fn nodes_to_ask(nodes: &[Node]) -> Vec<NodeId> {
    let asked = nodes.iter().filter(|node| is_up(node));
    asked.map(|node| node.id.clone()).collect()
}

/// A node is `Unknown` for a moment after each change of the leader.
fn is_up(node: &Node) -> bool {
    matches!(node.status.state, NodeState::Ready | NodeState::Unknown)
}

/// The image that the nodes mean by a name. `pinned` are those that services have under it: they
/// stand in for nodes that have not replied, so that an older copy does not win while one is down.
pub fn choose(nodes: &[Node], replies: &Replies, pinned: &[LocalImage]) -> Option<LocalImage> {
    let claims = nodes.iter();
    let claims = claims.filter_map(|node| Some((node, claim(node, replies, pinned)?)));
    let claims: Vec<_> = claims.collect();
    let (_, best) = claims.iter().max_by_key(|(_, image)| rank(image))?;
    // Each architecture has a build of its own under this name, and no digest fits all.
    let is_variant = |(node, own): &(&Node, LocalImage)| {
        own.platform.runs_on(node) && !best.platform.runs_on(node)
    };
    if claims.iter().any(is_variant) {
        return None;
    }
    let is_silent = |node: &Node| is_up(node) && !replies.contains_key(&node.id);
    let others_know_better = replies.values().flatten().any(|found| found.pulled)
        || nodes.iter().any(|node| is_manager(node) && is_silent(node));
    (best.on_manager || !others_know_better).then(|| best.clone())
}

pub fn rank(image: &LocalImage) -> impl Ord + use<> {
    (image.on_manager, image.tagged_at)
}

/// The image to which a node itself has given the name. Who it is does not depend on its reply.
fn claim(node: &Node, replies: &Replies, pinned: &[LocalImage]) -> Option<LocalImage> {
    let image = if let Some(reply) = replies.get(&node.id) {
        &reply.as_ref().filter(|found| !found.pulled)?.image
    } else {
        let own = pinned.iter().filter(|image| image.node == node.id);
        own.max_by_key(|image| image.tagged_at)?
    };
    is_well_formed(image).then(|| LocalImage {
        node: node.id.clone(),
        on_manager: is_manager(node),
        ..image.clone()
    })
}

pub fn is_well_formed(image: &LocalImage) -> bool {
    let platform = &image.platform;
    let texts = [&image.media_type, &platform.os, &platform.architecture];
    image_reference::is_digest(&image.digest) && texts.iter().all(|it| it.len() <= MAX_TEXT_LEN)
}

/// Whether a node's image is used after this reply of the name's registry. A worker must not gain
/// a registry's names by an outage or by missing credentials.
pub fn beats_registry(image: &LocalImage, name: &ImageReference, reply: RegistryReply) -> bool {
    match reply {
        RegistryReply::Found => false,
        RegistryReply::NotFound => true,
        RegistryReply::Denied | RegistryReply::Unreachable => {
            image.on_manager || names_no_registry(name)
        }
        RegistryReply::Failed => image.on_manager,
    }
}

/// Such a name formally is Docker Hub's, but it is also what every local build is called.
pub(super) fn names_no_registry(name: &ImageReference) -> bool {
    matches!(name.domain(), image_reference::DEFAULT_DOMAIN | "localhost")
}
