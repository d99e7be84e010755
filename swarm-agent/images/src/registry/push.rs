//! Uploads to a registry (OCI distribution specification, "Push"). A blob goes in one request.

use futures::future::BoxFuture;
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use reqwest::{Method, Response, StatusCode, Url};
use swarm_executor_base::PullFailure;

use super::auth::{Authorizer, Challenge};
use super::manifest::Manifest;
use super::repository::{ATTEMPTS, Repository};
use super::retry::Fault;
use super::session::Session;
use super::transport::{Body, header, is_same_server};
use crate::BlobInfo;

/// Each redirect and each challenge makes a blob start again.
const MAX_RESTARTS: usize = 5;

/// Opens a blob from its start.
type Open<'a> = &'a (dyn Fn() -> BoxFuture<'a, Result<Body, PullFailure>> + Sync);

/// How a blob came to be in the repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uploaded {
    Present,
    Mounted,
    Sent,
}

impl Repository {
    /// `source` is another repository of the registry that may have the blob.
    pub async fn upload<'a>(
        &'a self,
        blob: &'a BlobInfo,
        source: Option<&'a str>,
        open: Open<'a>,
    ) -> Result<Uploaded, PullFailure> {
        let attempt = |session| Session::upload(session, blob, source, open);
        self.retry(ATTEMPTS, attempt).await
    }

    /// `version` is a tag, or the manifest's digest.
    pub async fn put_manifest(
        &self,
        version: &str,
        manifest: &Manifest,
    ) -> Result<(), PullFailure> {
        let attempt = |session| Session::put_manifest(session, version, manifest);
        self.retry(ATTEMPTS, attempt).await
    }
}

impl Session {
    async fn upload(
        &self,
        blob: &BlobInfo,
        source: Option<&str>,
        open: Open<'_>,
    ) -> Result<Uploaded, Fault> {
        let path = format!("{}/blobs/{}", self.repository, blob.digest);
        // Whatever else is wrong, the response to the upload has a body that explains it.
        if self.request(Method::HEAD, &path, None).await?.status() == StatusCode::OK {
            return Ok(Uploaded::Present);
        }
        let mounted = match source {
            Some(source) => self.mount(blob, source).await.ok(),
            None => None,
        };
        let begun = match mounted {
            Some(response) if response.status() == StatusCode::CREATED => {
                return Ok(Uploaded::Mounted);
            }
            Some(response) => response,
            None => self.begin(&self.authorizer, "").await?,
        };
        let mut url = self.location(&begun)?;
        url.query_pairs_mut().append_pair("digest", &blob.digest);
        self.put_blob(url, blob, open).await?;
        Ok(Uploaded::Sent)
    }

    /// A registry that does not mount the blob begins an upload instead.
    async fn mount(&self, blob: &BlobInfo, source: &str) -> Result<Response, Fault> {
        let own = &self.repository;
        let scopes = format!("repository:{own}:pull,push repository:{source}:pull");
        let query = format!("?mount={}&from={source}", blob.digest);
        self.begin(&self.authorizer.with_scope(scopes), &query)
            .await
    }

    async fn begin(&self, user: &Authorizer, query: &str) -> Result<Response, Fault> {
        let path = format!("{}/blobs/uploads/{query}", self.repository);
        let build = |url: &str| self.transport.client().post(url).header(CONTENT_LENGTH, 0);
        let response = self.request_as(user, &path, &build).await?;
        self.transport.accepted(response).await
    }

    async fn put_blob(&self, mut url: Url, blob: &BlobInfo, open: Open<'_>) -> Result<(), Fault> {
        let mut was_challenged = false;
        for _ in 0..=MAX_RESTARTS {
            let is_own = is_same_server(&self.api, &url);
            let request = self.transport.client().put(url.clone());
            let request = request.header(CONTENT_TYPE, "application/octet-stream");
            let mut request = request.header(CONTENT_LENGTH, blob.size);
            if is_own {
                request = self.authorizer.authorize(&self.transport, request).await?;
            }
            let response = self.transport.upload(request, open().await?).await?;
            if response.status().is_redirection() {
                url = self.location(&response)?;
            } else if response.status() == StatusCode::UNAUTHORIZED && is_own && !was_challenged {
                self.authorizer
                    .challenged(Challenge::of(response.headers()));
                was_challenged = true;
            } else {
                return self.transport.accepted(response).await.map(drop);
            }
        }
        let reason = format!("stopped after {MAX_RESTARTS} redirects of an upload");
        Err(self.transport.failed(&reason).into())
    }

    async fn put_manifest(&self, version: &str, manifest: &Manifest) -> Result<(), Fault> {
        let path = format!("{}/manifests/{version}", self.repository);
        let build = |url: &str| {
            let request = self.transport.client().put(url);
            let request = request.header(CONTENT_TYPE, &manifest.media_type);
            request.body(manifest.bytes.clone())
        };
        let response = self.request_as(&self.authorizer, &path, &build).await?;
        self.transport.accepted(response).await.map(drop)
    }

    fn location(&self, response: &Response) -> Result<Url, PullFailure> {
        let url = header(response, &LOCATION).and_then(|text| response.url().join(text).ok());
        url.ok_or_else(|| self.transport.failed("it names no location for an upload"))
    }
}
