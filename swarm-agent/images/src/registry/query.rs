//! Requests that are no part of a pull or a push: the tags of a repository, a search, and the
//! download of an archive.

use reqwest::header::LINK;
use reqwest::{Method, StatusCode, Url};
use serde_json::Value;
use swarm_executor_base::{Error, PullFailure};
use swarm_model::image_reference::ImageReference;

use super::repository::{ATTEMPTS, Repository};
use super::retry::Fault;
use super::session::Session;
use super::settings::{DOCKER_HUB, Endpoint, Registries};
use super::transport::{Transport, header};
use crate::{BlobStream, PullRequest, RegistryCredentials};

const DOCKER_HUB_INDEX: &str = "index.docker.io";
/// The registry decides how many pages of tags there are.
const MAX_PAGES: usize = 1000;

/// All tags of the image's repository.
pub async fn list_tags(
    request: &PullRequest,
    registries: &Registries,
) -> Result<Vec<String>, Error> {
    let image = ImageReference::parse(&request.image)?;
    let list = async {
        let repository = Repository::new(registries, &image, request.auth.as_ref())?;
        repository.retry(ATTEMPTS, Session::tags).await
    };
    list.await.map_err(|failure| Error::NoSuchImage {
        image: request.image.clone(),
        failure: Some(failure),
    })
}

/// The `results` of the registry `HOST[:PORT]` for a term. This is version 1 of the registry API,
/// which few registries have.
pub async fn search(
    registry: &str,
    term: &str,
    limit: u32,
    credentials: Option<&RegistryCredentials>,
    registries: &Registries,
) -> Result<Value, PullFailure> {
    let server = if registry == DOCKER_HUB {
        DOCKER_HUB_INDEX
    } else {
        registry
    };
    let server = Repository::on(registries, vec![Endpoint::registry(server)?], None);
    let attempt = |session| Session::search(session, term, limit, credentials);
    server.retry(ATTEMPTS, attempt).await
}

/// The body at an HTTP or HTTPS URL, through the node's proxy.
pub async fn download(url: &str, registries: &Registries) -> Result<BlobStream, Error> {
    let parsed = Url::parse(url).ok();
    let parsed = parsed.filter(|url| matches!(url.scheme(), "http" | "https"));
    let api = parsed.ok_or_else(|| Error::InvalidImage(format!("{url} is not an HTTP(S) URL")))?;
    let name = api
        .authority()
        .rsplit('@')
        .next()
        .unwrap_or_default()
        .to_owned();
    let is_mirror = false;
    let endpoint = Endpoint {
        name,
        api,
        is_mirror,
    };
    let get = async {
        let transport = Transport::new(registries, &endpoint, false)?;
        let response = transport
            .send(transport.client().get(endpoint.api.clone()))
            .await?;
        Ok::<_, Fault>(transport.body(transport.accepted(response).await?))
    };
    get.await.map_err(|fault| Error::Registry(fault.failure))
}

impl Session {
    async fn tags(&self) -> Result<Vec<String>, Fault> {
        let (mut tags, mut query) = (Vec::new(), String::new());
        for _ in 0..MAX_PAGES {
            let path = format!("{}/tags/list?{query}", self.repository);
            let response = self.request(Method::GET, &path, None).await?;
            let response = self.transport.success(response).await?;
            // `</v2/NAME/tags/list?last=TAG&n=100>; rel="next"`
            let link = header(&response, &LINK).and_then(|link| link.split_once('?'));
            let next = link.and_then(|(_, rest)| Some(rest.split_once('>')?.0.to_owned()));
            let page = self.json("list of tags", response).await?;
            let names = page["tags"].as_array().into_iter().flatten();
            tags.extend(names.filter_map(Value::as_str).map(str::to_owned));
            match next {
                Some(next) => query = next,
                None => return Ok(tags),
            }
        }
        Err(self.transport.failed("its list of tags has no end").into())
    }

    async fn search(
        &self,
        term: &str,
        limit: u32,
        credentials: Option<&RegistryCredentials>,
    ) -> Result<Value, Fault> {
        let mut url = self.api.clone();
        url.set_path("/v1/search");
        url.query_pairs_mut()
            .extend_pairs([("q", term), ("n", &limit.to_string())]);
        let mut request = self.transport.client().get(url);
        if let Some(RegistryCredentials::Password { username, password }) = credentials {
            request = request.basic_auth(username, Some(password));
        }
        let response = self.transport.send(request).await?;
        if response.status() == StatusCode::NOT_FOUND {
            return Err(self.transport.failed("it does not support searches").into());
        }
        let response = self.transport.accepted(response).await?;
        Ok(self.json("search result", response).await?["results"].clone())
    }

    async fn json(&self, what: &'static str, response: reqwest::Response) -> Result<Value, Fault> {
        let parsed = serde_json::from_slice(&self.transport.read(what, response).await?);
        let malformed = |error: serde_json::Error| PullFailure::Malformed {
            what,
            reason: error.to_string(),
        };
        Ok(parsed.map_err(malformed)?)
    }
}
