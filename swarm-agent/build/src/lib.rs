//! Builds images with BuildKit: a `buildkitd` that the agent starts at the first build, or one at a
//! given address. Either works in the agent's containerd namespace, so that it finds the node's
//! images and stores its results among them.
//!
//! A module imports only from the rows below its own.
//!
//! | module | subject |
//! |---|---|
//! | `relay`, `classic`, `cache` | `/grpc`; `/build`; the build cache |
//! | `session` | the services that BuildKit calls back: files, secrets, credentials |
//! | `backend` | the connection to BuildKit, and what every build needs of the image store |
//! | `daemon`, `exporter` | the `buildkitd` that we start; the one change to a client's request |
//! | `grpc`, `node`, `table` | HTTP/2 and messages; the trait of the agent; what requests share |
#![forbid(unsafe_code)]

mod backend;
mod cache;
mod classic;
mod daemon;
mod exporter;
mod grpc;
mod node;
mod relay;
mod session;
mod table;

use std::{fmt, sync::Arc};

use async_trait::async_trait;
pub use backend::Source;
pub use daemon::{
    cni::cni_plugin_main,
    config::{DaemonConfig, Runtime},
};
use futures::stream::BoxStream;
use http::HeaderMap;
use hyper::upgrade::Upgraded;
pub use node::Node;
use swarm_agent_engine_api::{Builder, BuiltImage, FileStream, HostError};
use swarm_api::build::{
    cache::{CachePrune, CacheRecord},
    reply::BuildEvent,
    request::BuildRequest,
};

use crate::{backend::Backend, classic::Builds, session::Clients};

/// This node's BuildKit.
pub struct BuildKit {
    backend: Arc<Backend>,
    clients: Clients,
    builds: Builds,
}

impl BuildKit {
    /// Starts nothing, but removes in the background what the `buildkitd` of a killed agent has
    /// left.
    pub fn new(source: Source, config: DaemonConfig, node: Arc<dyn Node>) -> Self {
        let spool = config.temporary_dir();
        let backend = Arc::new(Backend::new(source, config, node));
        let clients = Clients::default();
        Self {
            builds: Builds::new(Arc::clone(&backend), clients.clone(), spool),
            backend,
            clients,
        }
    }
}

impl fmt::Debug for BuildKit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BuildKit").finish_non_exhaustive()
    }
}

#[async_trait]
impl Builder for BuildKit {
    async fn serve_grpc(&self, connection: Upgraded) {
        relay::serve(Arc::clone(&self.backend), connection).await;
    }

    async fn serve_session(&self, connection: Upgraded, headers: HeaderMap) {
        let served = session::serve_client(&self.backend, &self.clients, connection, &headers);
        if let Err(error) = served.await {
            tracing::debug!(%error, "a client's build session has failed");
        }
    }

    async fn build(
        &self,
        request: BuildRequest,
        body: FileStream,
    ) -> Result<BoxStream<'static, BuildEvent>, HostError> {
        self.builds.start(request, body).await
    }

    async fn upload_context(&self, id: &str, body: FileStream) -> Result<(), HostError> {
        self.builds.upload(id, body).await
    }

    fn cancel(&self, id: &str) {
        self.builds.cancel(id);
    }

    fn built_images(&self) -> BoxStream<'static, BuiltImage> {
        self.backend.built_images()
    }

    async fn cache(&self) -> Result<Vec<CacheRecord>, HostError> {
        cache::records(&self.backend).await
    }

    async fn prune_cache(&self, prune: CachePrune) -> Result<Vec<CacheRecord>, HostError> {
        cache::prune(&self.backend, prune).await
    }
}
