//! A node that has no BuildKit. Builds are tested with a real one, on whole hosts.

use async_trait::async_trait;
use axum::http::HeaderMap;
use futures::{StreamExt as _, stream, stream::BoxStream};
use hyper::upgrade::Upgraded;
use swarm_agent_engine_api::{Builder, BuiltImage, FileStream, HostError};
use swarm_api::{
    HttpError,
    build::{
        cache::{CachePrune, CacheRecord},
        reply::BuildEvent,
        request::BuildRequest,
    },
};

pub(crate) struct NoBuilder;

#[async_trait]
impl Builder for NoBuilder {
    async fn serve_grpc(&self, _: Upgraded) {}

    async fn serve_session(&self, _: Upgraded, _: HeaderMap) {}

    async fn build(
        &self,
        _: BuildRequest,
        _: FileStream,
    ) -> Result<BoxStream<'static, BuildEvent>, HostError> {
        Err(HttpError::new(501, "no BuildKit").into())
    }

    async fn upload_context(&self, _: &str, _: FileStream) -> Result<(), HostError> {
        Err(HttpError::new(404, "no such build").into())
    }

    fn cancel(&self, _: &str) {}

    fn built_images(&self) -> BoxStream<'static, BuiltImage> {
        stream::empty().boxed()
    }

    async fn cache(&self) -> Result<Vec<CacheRecord>, HostError> {
        Ok(Vec::new())
    }

    async fn prune_cache(&self, _: CachePrune) -> Result<Vec<CacheRecord>, HostError> {
        Ok(Vec::new())
    }
}
