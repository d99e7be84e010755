//! The connection to BuildKit, and what every build needs of the image store.

use std::{path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, future::ready, stream::BoxStream};
use swarm_agent_engine_api::{BuiltImage, HostError};
use swarm_model::image_reference::ImageReference;
use tokio::{sync::broadcast, time::timeout};
use tokio_stream::wrappers::BroadcastStream;
use tonic::{Request, Response, Status};

use crate::{
    daemon::{Daemon, config::DaemonConfig},
    exporter,
    grpc::{Channel, control, decode, encode, messages::SolveResponse},
    node::{Node, failed},
};

/// How long a BuildKit that runs may take to respond at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Events of built images that the Engine API may be behind.
const BACKLOG: usize = 64;
/// The keys of an exporter's response.
const DIGEST: &str = "containerimage.digest";
const CONFIG_DIGEST: &str = "containerimage.config.digest";

/// Where BuildKit comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The agent starts `buildkitd`.
    Daemon,
    /// The socket of a `buildkitd` or a dockerd that runs by itself.
    Socket(PathBuf),
}

pub(crate) struct Backend {
    source: Source,
    daemon: Arc<Daemon>,
    node: Arc<dyn Node>,
    built: broadcast::Sender<BuiltImage>,
}

/// The result of a build.
pub(crate) struct Solved {
    pub(crate) response: Response<Bytes>,
    /// The ID of the local image. For an image that went elsewhere, its digest.
    pub(crate) image: Option<String>,
}

impl Backend {
    pub(crate) fn new(source: Source, config: DaemonConfig, node: Arc<dyn Node>) -> Self {
        Self {
            source,
            daemon: Daemon::new(config, Arc::clone(&node)),
            node,
            built: broadcast::Sender::new(BACKLOG),
        }
    }

    /// Whether there may be a build cache. If not, no `buildkitd` is started to look for one.
    pub(crate) fn may_have_cache(&self) -> bool {
        self.source != Source::Daemon || self.daemon.may_have_cache()
    }

    pub(crate) async fn connect(&self) -> Result<Channel, HostError> {
        let Source::Socket(socket) = &self.source else {
            return self.daemon.connect().await;
        };
        let connected = timeout(CONNECT_TIMEOUT, Channel::connect(socket)).await;
        let connected = connected.unwrap_or_else(|_| Err("it does not respond".to_owned()));
        connected.map_err(failed(format!(
            "cannot reach BuildKit at {} (--buildkit-addr)",
            socket.display()
        )))
    }

    pub(crate) fn built_images(&self) -> BoxStream<'static, BuiltImage> {
        let built = BroadcastStream::new(self.built.subscribe());
        built.filter_map(|image| ready(image.ok())).boxed()
    }

    /// Runs a build to its end.
    pub(crate) async fn solve(
        &self,
        channel: &Channel,
        mut request: Request<Bytes>,
    ) -> Result<Solved, Status> {
        let rewritten = exporter::rewrite(request.get_ref().clone())?;
        *request.get_mut() = rewritten.request;
        for tag in rewritten.tags.iter().flatten() {
            let name = tag.to_string();
            let kept = self.node.keep_image(&name).await;
            kept.map_err(|error| refusal(&error))?;
        }
        let mut response = channel.unary(&control("Solve"), request).await?;
        let mut exported = decode::<SolveResponse>(response.get_ref().clone())?.exported;
        let (digest, tags) = match (exported.remove(DIGEST), rewritten.tags) {
            (Some(digest), Some(tags)) => (digest, tags),
            (image, _) => return Ok(Solved { response, image }),
        };
        for tag in &rewritten.pushed {
            let marked = self.node.mark_pushed(tag, &digest).await;
            marked.map_err(|error| refusal(&error))?;
        }
        let id = self.announce(&digest, &tags).await?;
        // As with Docker's classic store, the digest is the ID unless a registry has the image.
        // Compose compares it with the ID from `inspect`.
        let digest = if rewritten.pushed.is_empty() {
            &id
        } else {
            &digest
        };
        let changes = [(DIGEST, digest), (CONFIG_DIGEST, &id)];
        let exported = changes.map(|(key, it)| (key.to_owned(), it.clone())).into();
        let changes = encode(&SolveResponse { exported });
        *response.get_mut() = [response.get_ref().clone(), changes].concat().into();
        let image = Some(id);
        Ok(Solved { response, image })
    }

    /// Reports a new local image, and returns its ID.
    async fn announce(&self, digest: &str, tags: &[ImageReference]) -> Result<String, Status> {
        let id = self.node.image_id(digest).await;
        let id = id.map_err(|error| refusal(&error))?.ok_or_else(|| {
            Status::failed_precondition(format!(
                "the built image {digest} is not on this node: the BuildKit of --buildkit-addr \
                 must use the agent's containerd and its namespace"
            ))
        })?;
        let image = BuiltImage {
            id: id.clone(),
            tags: tags.iter().map(ImageReference::familiar).collect(),
        };
        // Fails only without subscribers.
        drop(self.built.send(image));
        Ok(id)
    }
}

/// Our own error as a gRPC status. Clients would retry `Unavailable`, and not show it.
pub(crate) fn refusal(error: &HostError) -> Status {
    Status::failed_precondition(error.to_string())
}
