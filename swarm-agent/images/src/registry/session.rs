//! One user's requests to one server about one repository. Each method is a single attempt.

use std::pin::pin;

use futures::future::ready;
use futures::{StreamExt, TryStreamExt, stream};
use reqwest::header::{ACCEPT, CONTENT_RANGE, HeaderName, RANGE};
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};
use swarm_executor_base::PullFailure;
use tokio::time::{sleep, timeout};

use super::auth::{Authorizer, Challenge};
use super::manifest::{Descriptor, MEDIA_TYPES, Manifest, is_digest, verify};
use super::retry::Fault;
use super::settings::{Endpoint, Registries};
use super::transport::{Body, NO_TLS, Transport, header, is_same_server, is_transient};
use crate::{BlobInfo, RegistryCredentials};

const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
/// The first try, one for a token that has expired, and one for a wider scope.
const MAX_CHALLENGES: usize = 3;

#[derive(Debug)]
pub struct Session {
    pub(super) transport: Transport,
    pub(super) authorizer: Authorizer,
    /// The root of the API, with the scheme that has worked.
    pub(super) api: Url,
    pub(super) repository: String,
}

impl Session {
    /// Finds out the server's scheme and authentication. `repository` is `None` for a login.
    pub(super) async fn open(
        settings: &Registries,
        endpoint: &Endpoint,
        repository: Option<&str>,
        credentials: Option<&RegistryCredentials>,
        is_push: bool,
    ) -> Result<Self, Fault> {
        let is_insecure = settings.is_insecure(endpoint).await;
        let transport = Transport::new(settings, endpoint, is_insecure)?;
        let (api, response) = if is_insecure && !endpoint.is_mirror {
            ping_either(settings, &transport, endpoint).await?
        } else {
            ping(settings, &transport, endpoint.api.clone()).await?
        };
        // The user's credentials are for the registry itself.
        let credentials = credentials.filter(|_| !endpoint.is_mirror).cloned();
        let mut authorizer = Authorizer::new(credentials, repository);
        if let Some(path) = repository.filter(|_| is_push) {
            authorizer = authorizer.with_scope(format!("repository:{path}:pull,push"));
        }
        if is_transient(response.status()) {
            transport.success(response).await?;
        } else if is_challenge(&api, &response) {
            authorizer.challenged(Challenge::of(response.headers()));
        }
        Ok(Self {
            transport,
            authorizer,
            api,
            repository: repository.unwrap_or_default().to_owned(),
        })
    }

    /// Asks for nothing but a response to the user.
    pub(super) async fn log_in(&self) -> Result<(), Fault> {
        let response = self.request(Method::GET, "", None).await?;
        if !is_same_server(&self.api, response.url()) {
            // That server has not seen the credentials, so its response says nothing about them.
            let other = response.url().origin().ascii_serialization();
            let reason = format!("it redirects to {other}; log in there");
            return Err(self.transport.failed(&reason).into());
        }
        if response.status() == StatusCode::NOT_FOUND {
            let reason = format!("{} is not found: this is no registry", self.api);
            return Err(self.transport.failed(&reason).into());
        }
        self.transport.success(response).await.map(drop)
    }

    /// The digest of a tag, by HEAD, which Docker Hub does not count as a pull. `None` if the
    /// server does not report it; a GET then brings the manifest or the reason.
    pub(super) async fn digest(&self, tag: &str) -> Result<Option<String>, Fault> {
        let mut response = self.request_manifest(Method::HEAD, tag).await?;
        if is_transient(response.status()) || response.status() == StatusCode::NOT_FOUND {
            response = self.transport.success(response).await?;
        }
        let digest = header(&response, &CONTENT_DIGEST).map(str::to_owned);
        Ok(digest.filter(|digest| response.status().is_success() && is_digest(digest)))
    }

    /// The manifest or index with a tag or a digest.
    pub(super) async fn manifest(&self, version: &str) -> Result<Manifest, Fault> {
        let response = self.request_manifest(Method::GET, version).await?;
        let response = self.transport.success(response).await?;
        let bytes = self.transport.read("manifest", response).await?;
        if version.contains(':') {
            verify("manifest", &bytes, version)?;
        }
        Ok(Manifest::parse(bytes)?)
    }

    /// An image's configuration.
    pub(super) async fn config(&self, blob: &Descriptor) -> Result<Vec<u8>, Fault> {
        let what = "image configuration";
        let response = self.request_blob(&blob.digest, 0).await?;
        let bytes = self.transport.read(what, response).await?;
        verify(what, &bytes, &blob.digest)?;
        Ok(bytes)
    }

    /// A blob from `offset` on. The stream ends with an error unless it has the blob's length.
    pub async fn blob(&self, blob: &BlobInfo, offset: u64) -> Result<Body, Fault> {
        if offset >= blob.size {
            return Ok(stream::empty().boxed());
        }
        let mut response = self.request_blob(&blob.digest, offset).await?;
        if first_byte(&response).is_none_or(|start| start > offset) {
            response = self.request_blob(&blob.digest, 0).await?;
        }
        let start = first_byte(&response).filter(|start| *start <= offset);
        let wrong_range = || self.transport.failed("it sent the wrong range of a layer");
        let mut position = start.ok_or_else(wrong_range)?;
        let (size, transport) = (blob.size, self.transport.clone());
        let chunks = self.transport.body(response).map_ok(Some);
        let chunks = chunks.chain(stream::iter([Ok(None)]));
        let chunks = chunks.try_filter_map(move |chunk| {
            // A server that ignores `Range` sends again what is here already.
            let known = usize::try_from(offset.saturating_sub(position)).unwrap_or(usize::MAX);
            position += chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
            ready(match chunk {
                _ if position > size => Err(transport.failed("a layer exceeds its stated size")),
                None if position < size => Err(transport.unavailable("a layer ended early")),
                Some(chunk) if known < chunk.len() => Ok(Some(chunk.slice(known..))),
                Some(_) | None => Ok(None),
            })
        });
        Ok(chunks.boxed())
    }

    async fn request_manifest(&self, method: Method, version: &str) -> Result<Response, Fault> {
        let path = format!("{}/manifests/{version}", self.repository);
        let accept = (ACCEPT, MEDIA_TYPES.join(", "));
        self.request(method, &path, Some(accept)).await
    }

    /// A success, or the refusal of the range.
    async fn request_blob(&self, digest: &str, offset: u64) -> Result<Response, Fault> {
        let path = format!("{}/blobs/{digest}", self.repository);
        let range = (offset > 0).then(|| (RANGE, format!("bytes={offset}-")));
        let response = self.request(Method::GET, &path, range).await?;
        match response.status() {
            StatusCode::RANGE_NOT_SATISFIABLE if offset > 0 => Ok(response),
            StatusCode::NOT_FOUND => {
                let reason = format!("unknown blob {digest}");
                Err(self.transport.failed(&reason).into())
            }
            _ => self.transport.success(response).await,
        }
    }

    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        header: Option<(HeaderName, String)>,
    ) -> Result<Response, Fault> {
        let build = |url: &str| {
            let request = self.transport.client().request(method.clone(), url);
            match &header {
                Some((name, value)) => request.header(name, value),
                None => request,
            }
        };
        self.request_as(&self.authorizer, path, &build).await
    }

    /// Sends a request below the API's root, and again after a challenge.
    pub(super) async fn request_as(
        &self,
        user: &Authorizer,
        path: &str,
        build: &(dyn Fn(&str) -> RequestBuilder + Sync),
    ) -> Result<Response, Fault> {
        for _ in 0..MAX_CHALLENGES {
            let request = build(&format!("{}{path}", self.api));
            let response = self.send(user, request).await?;
            if response.status() != StatusCode::UNAUTHORIZED {
                return Ok(response);
            }
            if !is_challenge(&self.api, &response) {
                // A redirect has led to another registry, which may want a token for public images.
                let anonymous = Authorizer::new(None, Some(&self.repository));
                anonymous.challenged(Challenge::of(response.headers()));
                return self.send(&anonymous, build(response.url().as_str())).await;
            }
            if !user.challenged(Challenge::of(response.headers())) {
                break;
            }
        }
        Err(self.transport.denied().into())
    }

    async fn send(&self, user: &Authorizer, request: RequestBuilder) -> Result<Response, Fault> {
        let request = user.authorize(&self.transport, request).await?;
        self.transport.send(request).await
    }
}

/// Only the registry itself may say where credentials are sent, not the target of a redirect.
fn is_challenge(api: &Url, response: &Response) -> bool {
    response.status() == StatusCode::UNAUTHORIZED && is_same_server(api, response.url())
}

/// The position in the blob at which the body begins.
fn first_byte(response: &Response) -> Option<u64> {
    if response.status() != StatusCode::PARTIAL_CONTENT {
        return response.status().is_success().then_some(0);
    }
    let range = header(response, &CONTENT_RANGE)?.strip_prefix("bytes ")?;
    range.split_once('-')?.0.parse().ok()
}

async fn ping(
    settings: &Registries,
    transport: &Transport,
    api: Url,
) -> Result<(Url, Response), Fault> {
    let limit = settings.timeouts.connect;
    let request = transport.client().get(api.clone());
    let response = timeout(limit, transport.send(request)).await;
    let silent = |_| transport.unreachable(&format!("no response within {limit:?}"));
    Ok((api, response.map_err(silent)??))
}

/// HTTPS, and HTTP if that fails. A firewall may drop what goes to port 443, so HTTP does not wait
/// for the whole timeout of HTTPS.
async fn ping_either(
    settings: &Registries,
    transport: &Transport,
    endpoint: &Endpoint,
) -> Result<(Url, Response), Fault> {
    let mut secure = pin!(ping(settings, transport, endpoint.api.clone()));
    let plain = async {
        // From the name, because a URL forgets the port 443.
        let url = format!("http://{}/v2/", endpoint.name).parse();
        let url = url.map_err(|_| transport.failed("invalid host or port"))?;
        ping(settings, transport, url).await
    };
    let mut plain = pin!(plain);
    let late = async {
        sleep(settings.timeouts.connect / 5).await;
        plain.as_mut().await
    };
    let (secure, plain) = tokio::select! {
        biased;
        result = &mut secure => match result {
            Ok(found) => return Ok(found),
            Err(fault) => (Err(fault), plain.await),
        },
        result = late => match result {
            Ok(found) if matches!(found.1.status().as_u16(), 200 | 401) => return Ok(found),
            result => (secure.await, result),
        },
    };
    match (secure, plain) {
        // Servers that expect TLS on a port respond to plain HTTP with 400.
        (Err(_), Ok(found)) if found.1.status() != StatusCode::BAD_REQUEST => Ok(found),
        (Err(secure), Err(plain)) => Err(more_relevant(secure, plain)),
        (secure, _) => secure,
    }
}

/// Of the failures of both schemes, that of the scheme which the server seems to use.
fn more_relevant(secure: Fault, plain: Fault) -> Fault {
    let has_no_tls = matches!(&secure.failure, PullFailure::Unreachable { .. })
        || matches!(&secure.failure, PullFailure::Registry { reason, .. } if reason.starts_with(NO_TLS));
    if has_no_tls { plain } else { secure }
}
