//! Asks a registry for manifests and blobs, and checks them against their digests. Every failure becomes a
//! [`PullFailure`].

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt};
use oci_client::client::{ClientConfig, ClientProtocol};
use oci_client::errors::{OciDistributionError, OciEnvelope, OciErrorCode};
use oci_client::manifest::{OciDescriptor, OciManifest};
use oci_client::secrets::RegistryAuth;
use oci_client::{Reference, RegistryOperation};
use reqwest::StatusCode;

use super::client::root_cause;
use super::content::Body;
use super::registries::{Registries, Server};
use super::token;
use crate::image::sha256_digest;
use crate::spec::{PullRequest, RegistryCredentials};
use crate::{ImageReference, PullFailure};

const READ_TIMEOUT: Duration = Duration::from_mins(1);

/// Manifests and configurations have some kilobytes. containerd and Docker's registry refuse longer manifests too.
const MAX_BYTES: usize = 4 << 20;
/// Registries write parts of the reasons, and managers store them with the task.
const MAX_REASON_CHARS: usize = 1_000;

const MANIFEST_TYPES: [&str; 4] = [
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.v2+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
];

/// One repository of one registry or mirror, with the credentials of one pull.
pub(crate) struct Repository {
    client: oci_client::Client,
    /// For manifests: `client` reads answers of any length into memory.
    http: reqwest::Client,
    server: Server,
    credentials: Option<RegistryCredentials>,
    reference: ImageReference,
}

/// A manifest with its exact bytes.
pub(crate) struct Manifest {
    pub(crate) digest: String,
    pub(crate) bytes: Bytes,
    pub(crate) parsed: OciManifest,
}

impl Repository {
    /// The first mirror that has the image, or else its registry, with the manifest or index there.
    pub(crate) async fn find(
        request: &PullRequest,
        reference: &ImageReference,
        registries: &Registries,
        connect_timeout: Duration,
    ) -> Result<(Self, Manifest), PullFailure> {
        for mirror in registries.mirrors_of(reference) {
            // The user's credentials are for the registry itself.
            let mirrored = Self::new(reference, None, mirror.clone(), connect_timeout)?;
            match mirrored.manifest(None).await {
                Ok(manifest) => return Ok((mirrored, manifest)),
                Err(failure) => {
                    tracing::info!(%mirror, image = %reference, %failure, "a mirror is passed over");
                }
            }
        }
        let server = registries.registry_of(reference);
        let own = Self::new(reference, request.auth.as_ref(), server, connect_timeout)?;
        let manifest = own.manifest(None).await?;
        Ok((own, manifest))
    }

    pub(crate) fn new(
        reference: &ImageReference,
        credentials: Option<&RegistryCredentials>,
        server: Server,
        connect_timeout: Duration,
    ) -> Result<Self, PullFailure> {
        let domain = reference.domain();
        let config = ClientConfig {
            protocol: if server.plain_http {
                ClientProtocol::Http
            } else {
                ClientProtocol::Https
            },
            connect_timeout: Some(connect_timeout),
            read_timeout: Some(READ_TIMEOUT),
            ..ClientConfig::default()
        };
        let http = reqwest::Client::builder()
            .connect_timeout(connect_timeout)
            .read_timeout(READ_TIMEOUT)
            .user_agent(config.user_agent)
            .build()
            .map_err(|error| failure(domain, &error.into()))?;
        let client =
            oci_client::Client::try_from(config).map_err(|error| failure(domain, &error))?;
        Ok(Self {
            client,
            http,
            server,
            credentials: credentials.cloned(),
            reference: reference.clone(),
        })
    }

    /// The reference that was asked for.
    pub(crate) fn image(&self) -> &ImageReference {
        &self.reference
    }

    /// The manifest or index of the reference, or of `digest` in its repository.
    pub(crate) async fn manifest(&self, digest: Option<&str>) -> Result<Manifest, PullFailure> {
        let reference = self.at(digest);
        let bytes = self.manifest_bytes(&reference).await?;
        let found = sha256_digest(&bytes);
        if let Some(expected) = reference.digest().filter(|expected| *expected != found) {
            let expected = expected.to_owned();
            return Err(PullFailure::DigestMismatch {
                what: "manifest",
                expected,
                found,
            });
        }
        let parsed = serde_json::from_slice(&bytes).map_err(|error| PullFailure::Malformed {
            what: "manifest",
            reason: error.to_string(),
        })?;
        Ok(Manifest {
            digest: found,
            bytes: bytes.into(),
            parsed,
        })
    }

    /// Asks for nothing but an answer to the user.
    pub(crate) async fn log_in(&self) -> Result<(), PullFailure> {
        let reference = self.at(None);
        let url = self.url(&reference, "");
        let request = self.authorize(&reference, self.http.get(&url)).await?;
        let response = request.send().await;
        let code = response.map_err(|error| self.failure(&error.into()))?;
        let code = code.status();
        if code.is_success() {
            return Ok(());
        }
        Err(self.failure(&OciDistributionError::ServerError {
            code: code.as_u16(),
            url,
            message: String::new(),
        }))
    }

    /// A path below the registry's API.
    fn url(&self, reference: &Reference, path: &str) -> String {
        let scheme = if self.server.plain_http {
            "http"
        } else {
            "https"
        };
        format!("{scheme}://{}/v2/{path}", reference.resolve_registry())
    }

    async fn manifest_bytes(&self, reference: &Reference) -> Result<Vec<u8>, PullFailure> {
        let version = reference.digest().or_else(|| reference.tag());
        let version = version.unwrap_or("latest");
        let path = format!("{}/manifests/{version}", reference.repository());
        let url = self.url(reference, &path);
        let request = self
            .http
            .get(&url)
            .header("accept", MANIFEST_TYPES.join(", "));
        let response = self.authorize(reference, request).await?.send().await;
        let response = response.map_err(|error| self.failure(&error.into()))?;
        let status = response.status();
        let body = response
            .bytes_stream()
            .map_err(|error| self.failure(&error.into()));
        let bytes = read_short("manifest", body).await?;
        if status.is_success() {
            return Ok(bytes);
        }
        let error = match serde_json::from_slice::<OciEnvelope>(&bytes) {
            Ok(envelope) if status != StatusCode::UNAUTHORIZED => {
                OciDistributionError::RegistryError { envelope, url }
            }
            _ => OciDistributionError::ServerError {
                code: status.as_u16(),
                url,
                message: String::from_utf8_lossy(&bytes).into_owned(),
            },
        };
        Err(self.failure(&error))
    }

    /// The user's password or access token, or the access token that the user's identity token is worth.
    async fn auth(&self, reference: &Reference) -> Result<RegistryAuth, PullFailure> {
        let identity = match self.credentials.clone() {
            None => return Ok(RegistryAuth::Anonymous),
            Some(RegistryCredentials::Password { username, password }) => {
                return Ok(RegistryAuth::Basic(username, password));
            }
            Some(RegistryCredentials::AccessToken(token)) => {
                return Ok(RegistryAuth::Bearer(token));
            }
            Some(RegistryCredentials::IdentityToken(token)) => token,
        };
        let failed = |error: reqwest::Error| self.failure(&error.into());
        let api = self.url(reference, "");
        let request = token::request(&self.http, &api, reference.repository(), &identity).await;
        let Some(request) = request.map_err(failed)? else {
            return Ok(RegistryAuth::Anonymous);
        };
        let answer = request.send().await.map_err(failed)?;
        let answer = read_short("access token", answer.bytes_stream().map_err(failed)).await?;
        // A public image can be pulled with a token that has expired.
        Ok(token::granted(&answer).map_or(RegistryAuth::Anonymous, RegistryAuth::Bearer))
    }

    /// Adds what the registry demands of this user.
    async fn authorize(
        &self,
        reference: &Reference,
        request: reqwest::RequestBuilder,
    ) -> Result<reqwest::RequestBuilder, PullFailure> {
        let pull = RegistryOperation::Pull;
        let auth = self.auth(reference).await?;
        match (self.client.auth(reference, &auth, pull).await, &auth) {
            (Ok(Some(token)), _) => Ok(request.bearer_auth(token)),
            (Ok(None), RegistryAuth::Basic(name, password)) => {
                Ok(request.basic_auth(name, Some(password)))
            }
            // Without a connection the request itself would only fail later.
            (Err(error @ OciDistributionError::RequestError(_)), _) => Err(self.failure(&error)),
            // A public image can be pulled with credentials that have expired.
            (Ok(None) | Err(_), _) => Ok(request),
        }
    }

    /// A blob's bytes as they arrive. The last item is an error if they do not have the expected digest.
    pub(crate) async fn blob(&self, descriptor: &OciDescriptor) -> Result<Body, PullFailure> {
        let reference = self.at(None);
        let response = self
            .client
            .pull_blob_stream(&reference, descriptor)
            .await
            .map_err(|error| self.failure(&error))?;
        let registry = self.reference.domain().to_owned();
        let broken = move |error: std::io::Error| PullFailure::Registry {
            registry: registry.clone(),
            reason: root_cause(&error),
        };
        Ok(response
            .stream
            .map(move |chunk| chunk.map_err(&broken))
            .boxed())
    }

    /// An image's configuration.
    pub(crate) async fn config(&self, descriptor: &OciDescriptor) -> Result<Vec<u8>, PullFailure> {
        read_short("image configuration", self.blob(descriptor).await?).await
    }

    /// The reference for the registry client; `digest` stands for another manifest of the same repository.
    fn at(&self, digest: Option<&str>) -> Reference {
        let image = &self.reference;
        let (domain, path) = (self.server.address.clone(), image.path().to_owned());
        match (digest.or_else(|| image.digest()), image.tag()) {
            (Some(digest), _) => Reference::with_digest(domain, path, digest.to_owned()),
            (None, tag) => Reference::with_tag(domain, path, tag.unwrap_or("latest").to_owned()),
        }
    }

    fn failure(&self, error: &OciDistributionError) -> PullFailure {
        failure(self.reference.domain(), error)
    }
}

/// Reads a body into memory. The registry decides how much it sends, so there is a limit.
async fn read_short(
    what: &'static str,
    body: impl Stream<Item = Result<Bytes, PullFailure>>,
) -> Result<Vec<u8>, PullFailure> {
    let mut body = pin!(body);
    let mut bytes = Vec::new();
    while let Some(chunk) = body.try_next().await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_BYTES {
            return Err(PullFailure::Malformed {
                what,
                reason: format!("longer than {MAX_BYTES} bytes"),
            });
        }
    }
    Ok(bytes)
}

fn failure(registry: &str, error: &OciDistributionError) -> PullFailure {
    let registry = registry.to_owned();
    if let OciDistributionError::RequestError(request) = error
        && (request.is_connect() || request.is_timeout())
    {
        return PullFailure::Unreachable {
            registry,
            reason: root_cause(request),
        };
    }
    match classify(error) {
        Kind::NotFound => PullFailure::NotFound,
        Kind::Unauthorized => PullFailure::Unauthorized { registry },
        Kind::Other => PullFailure::Registry {
            registry,
            reason: root_cause(error).chars().take(MAX_REASON_CHARS).collect(),
        },
    }
}

enum Kind {
    NotFound,
    Unauthorized,
    Other,
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a foreign enum; what is not named is Other"
)]
fn classify(error: &OciDistributionError) -> Kind {
    match error {
        OciDistributionError::ImageManifestNotFoundError(_)
        | OciDistributionError::ServerError { code: 404, .. } => Kind::NotFound,
        OciDistributionError::UnauthorizedError { .. }
        | OciDistributionError::AuthenticationFailure(_)
        | OciDistributionError::ServerError {
            code: 401 | 403, ..
        } => Kind::Unauthorized,
        OciDistributionError::RegistryError { envelope, .. } => {
            match envelope.errors.first().map(|error| &error.code) {
                Some(
                    OciErrorCode::ManifestUnknown
                    | OciErrorCode::NameUnknown
                    | OciErrorCode::NotFound,
                ) => Kind::NotFound,
                Some(OciErrorCode::Unauthorized | OciErrorCode::Denied) => Kind::Unauthorized,
                _ => Kind::Other,
            }
        }
        _ => Kind::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_short_whatever_the_registry_writes() {
        let error = OciDistributionError::ServerError {
            code: 500,
            url: "http://r/v2/".to_owned(),
            message: "x".repeat(1 << 20),
        };
        let text = failure("r", &error).to_string();
        assert!(text.contains("500") && text.len() < 1_100, "{text}");
    }
}
