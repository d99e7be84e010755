//! Resolves an image reference in its registry, without fetching the image: how a client pins a tag
//! to a digest before it sends it to a cluster.

use swarm_executor_base::{Error, PullFailure};
use swarm_model::image_reference::ImageReference;
use tokio::time::timeout;

use super::manifest::{Content, Manifest, version};
use super::platform::Platform;
use super::repository::Repository;
use super::settings::Registries;
use crate::PullRequest;

/// What a reference means in its registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedImage {
    pub media_type: String,
    /// Digest of the manifest or index.
    pub digest: String,
    /// Size of the manifest itself, not of the image.
    pub size_bytes: u64,
    /// Operating system and architecture, in the image specification's spelling.
    pub platforms: Vec<(String, String)>,
}

/// Asks a mirror or the registry.
pub async fn resolve_image(
    request: &PullRequest,
    registries: &Registries,
) -> Result<ResolvedImage, Error> {
    let reference = ImageReference::parse(&request.image)?;
    let resolve = async {
        let repository = Repository::new(registries, &reference, request.auth.as_ref())?;
        let requests = async {
            let manifest = repository.manifest(version(&reference)).await?;
            Ok::<_, PullFailure>((platforms(&repository, &manifest).await?, manifest))
        };
        let limit = registries.timeouts.resolve;
        let late = |_| {
            repository
                .last_failure()
                .unwrap_or_else(|| PullFailure::Unavailable {
                    registry: reference.domain().to_owned(),
                    reason: format!("no manifest within {limit:?}"),
                })
        };
        let (platforms, manifest) = timeout(limit, requests).await.map_err(late)??;
        Ok(ResolvedImage {
            media_type: manifest.media_type,
            size_bytes: manifest.bytes.len() as u64,
            digest: manifest.digest,
            platforms,
        })
    };
    resolve.await.map_err(|failure| Error::NoSuchImage {
        image: request.image.clone(),
        failure: Some(failure),
    })
}

/// Empty, which excludes no node, if an index does not name the platforms of all its images.
async fn platforms(
    repository: &Repository,
    manifest: &Manifest,
) -> Result<Vec<(String, String)>, PullFailure> {
    let platforms = match &manifest.content {
        Content::Index(entries) => {
            let relevant = entries.iter();
            let relevant = relevant.filter(|entry| entry.is_image() || entry.platform.is_some());
            let named: Option<Vec<_>> = relevant.map(|entry| entry.platform.clone()).collect();
            named.unwrap_or_default()
        }
        Content::Image(image) => {
            let bytes = repository.config(&image.config).await?;
            let platform = serde_json::from_slice::<Platform>(&bytes);
            vec![platform.map_err(|error| PullFailure::Malformed {
                what: "image configuration",
                reason: error.to_string(),
            })?]
        }
    };
    let pairs = platforms.into_iter();
    Ok(pairs.map(|found| (found.os, found.architecture)).collect())
}

#[cfg(test)]
mod tests {
    use std::{net::TcpListener, time::Duration};

    use super::*;

    #[tokio::test]
    async fn resolving_a_tag_ends_at_its_deadline() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let image = format!("{}/app:1", silent.local_addr().unwrap());
        let mut registries = Registries::default();
        registries.timeouts.resolve = Duration::from_millis(50);
        let resolved = resolve_image(&PullRequest { image, auth: None }, &registries).await;
        let error = resolved.unwrap_err().to_string();
        assert!(error.contains("no manifest within 50ms"), "{error}");
    }
}
