//! Finds out whether the name of a service's image means one that only nodes have. It asks the
//! nodes and the registry; `swarm_manager_core::local_images` decides.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use futures::{FutureExt as _, StreamExt as _, stream};
use swarm_api::{
    image::{self, Image, ImageDigest},
    system::facts::MembershipState,
};
use swarm_model::{
    agent_call::{AgentRequest, CallFailure, ReplyItem},
    error::ControlError,
    id::NodeId,
    image_reference::ImageReference,
    local_images::{self, Lookup, RegistryReply, Replies, Source},
    requests::ServiceSelection,
    types::{LocalImage, Service, ServiceSpec, TaskSpec},
};
use tokio::time::{sleep, timeout};

use crate::{Api, HostError, routes::lookup};

/// How long a registry is waited for if a manager has an image of its own under the name.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the registry of a service's present image is waited for.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node may take to look into its store.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// Agents take a second to reconnect after a change of the leader.
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
const RECONNECT_ATTEMPTS: u32 = 4;
/// Number of nodes that are asked at the same time.
const CONCURRENT_CALLS: usize = 128;

/// The digest that a client is to pin a name to: the registry's, or else a node's.
pub(crate) async fn digest(api: &Api, name: &str, auth: &str) -> Result<ImageDigest, HostError> {
    let registry = api.images.image_digest(name, auth).shared();
    let tag = ImageReference::parse(name).ok();
    let Some(tag) = tag.filter(|tag| tag.digest().is_none()) else {
        return registry.await;
    };
    let early = timeout(REGISTRY_TIMEOUT, registry.clone()).await.ok();
    let mut local = None;
    if !matches!(early, Some(Ok(_))) && lookup::manager(api).await.is_ok() {
        // The registry's error says more than that of a swarm without a leader.
        local = ask_nodes(api, &tag, true).await.unwrap_or_default().0;
    }
    if let Some(image) = &local {
        let reply = registry_reply(registry.clone(), image, Duration::ZERO).await;
        local = local.filter(|image| local_images::beats_registry(image, &tag, reply));
    }
    api.resolved_images.note(tag, local.clone());
    let Some(image) = local else {
        return registry.await;
    };
    Ok(ImageDigest {
        media_type: image.media_type,
        digest: image.digest,
        size: image.size,
        platforms: vec![image.platform],
    })
}

/// The IDs of the images that a prune spares, because a service may have no other copy, or
/// because a standby copy needs them.
pub(crate) async fn needed<'a>(api: &Api, images: &'a [Image]) -> BTreeSet<&'a String> {
    let membership = api.swarm.membership().await;
    let digests = if membership.holds_swarm_state() {
        let services = api.control.services(ServiceSelection::ALL).await.ok();
        services.map(|all| {
            all.iter()
                .flat_map(local_images::needed_by)
                .cloned()
                .collect()
        })
    } else if membership.state == MembershipState::Inactive {
        Some(BTreeSet::new())
    } else {
        api.images.assigned_digests()
    };
    let needed = images.iter().filter(|image| {
        local_images::is_spared(
            digests.as_ref(),
            &image.manifests,
            !image.digests.is_empty(),
        )
    });
    let standby = api.images.standby_images().into_iter();
    let standby = standby.filter_map(|name| image::find(images, &name).ok());
    needed.chain(standby).map(|image| &image.id).collect()
}

/// The reason why an update keeps a service's image, although its client has asked for another.
#[derive(Debug, thiserror::Error)]
pub(super) enum KeptImage {
    #[error("cannot look up {0} in its registry, so the service keeps its digest")]
    Outage(String),
    #[error(
        "the service keeps to the nodes' build of {0}, although a registry has that name now: to take the registry's, pull it on the node that has the build"
    )]
    Build(String),
}

/// Sets the image of a service's next specification. An unchanged name is resolved only where the
/// present image has come from.
pub(super) async fn pin_next(
    api: &Api,
    wanted: &mut ServiceSpec,
    service: &Service,
) -> Result<Option<KeptImage>, ControlError> {
    let source = local_images::kept_source(&service.spec, wanted);
    let spec = &mut wanted.task;
    match source {
        None => pin(api, spec, Some(service)).await.map(|()| None),
        Some((name, Source::Registry)) => pin_at_registry(api, spec, service, &name).await,
        Some((name, Source::Nodes)) => pin_at_nodes(api, spec, service, &name).await,
    }
}

/// A client whose own lookup has failed sends the bare name, or the digest of a node's image.
async fn pin_at_registry(
    api: &Api,
    spec: &mut TaskSpec,
    service: &Service,
    name: &ImageReference,
) -> Result<Option<KeptImage>, ControlError> {
    let current = &service.spec.task;
    let is_resolved = ImageReference::parse(&spec.container.image)
        .is_ok_and(|sent| sent.digest().is_some() && api.resolved_images.find(&sent).is_none());
    if is_resolved || spec.container.image == current.container.image {
        return pin(api, spec, Some(service)).await.map(|()| None);
    }

    let (text, auth) = (name.to_string(), &spec.container.registry_auth);
    let found = timeout(SOURCE_TIMEOUT, api.images.image_digest(&text, auth)).await;
    if let Ok(Ok(found)) = &found {
        local_images::follow_registry(spec, current, &found.digest);
        return Ok(None);
    }
    if local_images::is_absent(name, reply_of(found.ok())) {
        pin(api, spec, Some(service)).await?;
        if spec.local_image.is_some() {
            return Ok(None);
        }
    }

    local_images::keep_image(spec, current);
    Ok(Some(KeptImage::Outage(name.familiar())))
}

/// The client has the registry's digest if that has gained the name. It counts only once a node has
/// pushed or pulled it.
async fn pin_at_nodes(
    api: &Api,
    spec: &mut TaskSpec,
    service: &Service,
    name: &ImageReference,
) -> Result<Option<KeptImage>, ControlError> {
    let current = &service.spec.task;
    let mut is_of_registry = false;
    match local_images::prepare(spec, Some(service)) {
        Lookup::Nothing => return Ok(None),
        Lookup::Name(_) => {}
        Lookup::Origin(sent) => {
            spec.local_image = api.resolved_images.find(&sent);
            if spec.local_image.is_some() || !is_current(api, name, &sent, spec).await {
                return Ok(None);
            }
            is_of_registry = true;
        }
    }

    let (found, replies) = ask_nodes(api, name, true).await?;
    if local_images::is_handed_to_registry(found.as_ref(), &replies) {
        return pin(api, spec, Some(service)).await.map(|()| None);
    }

    local_images::keep_image(spec, current);
    local_images::settle(spec, name, found, RegistryReply::NotFound);
    Ok(is_of_registry.then(|| KeptImage::Build(name.familiar())))
}

/// Whether a digest may be the one that the registry has for a name now, and not the user's choice.
async fn is_current(
    api: &Api,
    name: &ImageReference,
    sent: &ImageReference,
    spec: &TaskSpec,
) -> bool {
    let (text, auth) = (name.to_string(), &spec.container.registry_auth);
    let found = timeout(SOURCE_TIMEOUT, api.images.image_digest(&text, auth)).await;
    matches!(found, Ok(Ok(found)) if sent.digest() == Some(found.digest.as_str()))
}

/// Sets the local image of a new specification, or of the next one of `service`.
pub(super) async fn pin(
    api: &Api,
    spec: &mut TaskSpec,
    service: Option<&Service>,
) -> Result<(), ControlError> {
    match local_images::prepare(spec, service) {
        Lookup::Nothing => {}
        Lookup::Origin(reference) => spec.local_image = api.resolved_images.find(&reference),
        Lookup::Name(name) => {
            let (found, _) = ask_nodes(api, &name, spec.local_image.is_some()).await?;
            // The usual case, in which the registry is left to the nodes.
            let Some(image) = found.as_ref().or(spec.local_image.as_ref()) else {
                return Ok(());
            };
            let (text, auth) = (name.to_string(), &spec.container.registry_auth);
            let registry = api.images.image_digest(&text, auth);
            let reply = registry_reply(registry, image, REGISTRY_TIMEOUT).await;
            local_images::settle(spec, &name, found, reply);
        }
    }
    Ok(())
}

/// A manager's image waits for the registry at most for `limit`. A worker's waits for its reply,
/// because a slow registry must not hand its names to a worker.
async fn registry_reply(
    request: impl Future<Output = Result<ImageDigest, HostError>>,
    rival: &LocalImage,
    limit: Duration,
) -> RegistryReply {
    let limit = if rival.on_manager {
        limit
    } else {
        Duration::MAX
    };
    reply_of(timeout(limit, request).await.ok())
}

/// `None` stands for a timeout.
fn reply_of(found: Option<Result<ImageDigest, HostError>>) -> RegistryReply {
    match found {
        Some(Ok(_)) => RegistryReply::Found,
        Some(Err(HostError::Refused(refusal))) if refusal.status() == 404 => {
            RegistryReply::NotFound
        }
        Some(Err(HostError::Refused(refusal))) if refusal.status() == 401 => RegistryReply::Denied,
        Some(Err(HostError::RegistryUnreachable(_))) | None => RegistryReply::Unreachable,
        Some(Err(_)) => RegistryReply::Failed,
    }
}

/// The image that the nodes have under a name, and their replies. Nodes that are
/// not connected get a moment to return, if there is a sign that the image is local.
async fn ask_nodes(
    api: &Api,
    name: &ImageReference,
    is_likely: bool,
) -> Result<(Option<LocalImage>, Replies), ControlError> {
    let nodes = api.control.nodes().await?;
    let mut replies = Replies::new();
    let mut absent = ask(api, name, local_images::nodes_to_ask(&nodes), &mut replies).await;
    let is_likely = is_likely || replies.values().flatten().any(|found| !found.pulled);
    for _ in 0..RECONNECT_ATTEMPTS {
        if absent.is_empty() || !is_likely {
            break;
        }
        sleep(RECONNECT_PAUSE).await;
        absent = ask(api, name, absent, &mut replies).await;
    }
    let mut pinned = Vec::new();
    if is_likely && replies.len() < nodes.len() {
        pinned = local_images::pinned_by(&api.control.services(ServiceSelection::ALL).await?, name);
    }
    Ok((local_images::choose(&nodes, &replies, &pinned), replies))
}

/// Adds the replies of these nodes, and returns those that are not connected.
async fn ask(
    api: &Api,
    name: &ImageReference,
    nodes: Vec<NodeId>,
    replies: &mut Replies,
) -> Vec<NodeId> {
    let reference = name.to_string();
    let request = &AgentRequest::FindImage { reference };
    let calls = stream::iter(nodes).map(|node| async move {
        let reply = timeout(NODE_TIMEOUT, api.control.call_agent(&node, request)).await;
        (node, reply.unwrap_or(Err(CallFailure::Timeout)))
    });
    let mut calls = pin!(calls.buffer_unordered(CONCURRENT_CALLS));
    let mut absent = Vec::new();
    while let Some((node, reply)) = calls.next().await {
        match reply.map(|mut items| items.pop()) {
            Ok(Some(ReplyItem::Image(found))) => drop(replies.insert(node, Some(found))),
            Ok(_) => drop(replies.insert(node, None)),
            Err(CallFailure::NotConnected) => absent.push(node),
            Err(failure) => tracing::warn!(%node, %failure, "cannot ask a node for an image"),
        }
    }
    absent
}
