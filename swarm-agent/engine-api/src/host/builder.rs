//! This node's BuildKit.

use async_trait::async_trait;
use axum::http::HeaderMap;
use futures::stream::BoxStream;
use hyper::upgrade::Upgraded;
use swarm_api::build::{
    cache::{CachePrune, CacheRecord},
    reply::BuildEvent,
    request::BuildRequest,
};

use super::{FileStream, HostError};

/// An image that a build has stored on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuiltImage {
    /// Its ID.
    pub id: String,
    /// Its names, as Docker shows them.
    pub tags: Vec<String>,
}

/// What the routes need of this node's BuildKit.
#[async_trait]
pub trait Builder: Send + Sync + 'static {
    /// Serves BuildKit's gRPC API until the connection ends.
    async fn serve_grpc(&self, connection: Upgraded);

    /// Lets builds call the gRPC services of a client, until the connection ends. The headers name
    /// the session and its methods.
    async fn serve_session(&self, connection: Upgraded, headers: HeaderMap);

    /// Reads `body` to its end and starts a build. Dropping the stream cancels the build.
    async fn build(
        &self,
        request: BuildRequest,
        body: FileStream,
    ) -> Result<BoxStream<'static, BuildEvent>, HostError>;

    /// Passes a context to the build with this identifier, which waits for it.
    async fn upload_context(&self, id: &str, body: FileStream) -> Result<(), HostError>;

    /// Cancels the build with this identifier, if it runs.
    fn cancel(&self, id: &str);

    /// The images that are built from now on.
    fn built_images(&self) -> BoxStream<'static, BuiltImage>;

    /// The records of the build cache. There are none without a BuildKit.
    async fn cache(&self) -> Result<Vec<CacheRecord>, HostError>;

    /// Removes records of the build cache, and returns them.
    async fn prune_cache(&self, prune: CachePrune) -> Result<Vec<CacheRecord>, HostError>;
}
