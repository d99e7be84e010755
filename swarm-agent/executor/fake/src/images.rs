//! The images of the fake executor: names without blobs.

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use swarm_agent_executor::{
    BlobSource, BlobStream, Error, Image, ImageBlobs, ImageReference, ImageStore, PullFailure,
    PullOutcome, PullProgress, PullRequest, rules::sha256_digest,
};

use super::FakeExecutor;

pub(super) fn image(name: &str) -> Image {
    let digest = sha256_digest(name.as_bytes());
    Image {
        reference: name.to_owned(),
        manifest_digest: digest.clone(),
        config_digest: digest,
        pullable: true,
        ..Image::default()
    }
}

fn missing(image: &str) -> Error {
    Error::NoSuchImage {
        image: image.to_owned(),
        failure: None,
    }
}

#[async_trait]
impl ImageStore for FakeExecutor {
    async fn pull(&self, request: &PullRequest) -> Result<PullOutcome, Error> {
        let reference = ImageReference::parse(&request.image)?;
        let name = reference.to_string();
        let mut state = self.state();
        let local = state.local.contains_key(&name);
        if local && reference.digest().is_some() {
            return Ok(PullOutcome::Present(image(&name)));
        }
        let result = match state.failures.get(&name) {
            Some(failure) => Err(failure.clone()),
            None => state
                .remote
                .get(&name)
                .cloned()
                .ok_or(PullFailure::NotFound),
        };
        match result {
            Ok(behaviour) => {
                state.local.insert(name.clone(), behaviour);
                Ok(PullOutcome::Pulled(image(&name)))
            }
            Err(failure) if local => Ok(PullOutcome::Kept {
                image: image(&name),
                failure,
            }),
            Err(failure) => Err(Error::NoSuchImage {
                image: request.image.clone(),
                failure: Some(failure),
            }),
        }
    }

    /// Images of this executor have no layers.
    fn pulling(&self) -> BoxStream<'static, PullProgress> {
        stream::pending().boxed()
    }

    async fn images(&self) -> Result<Vec<Image>, Error> {
        Ok(self.state().local.keys().map(|name| image(name)).collect())
    }

    async fn pull_from(
        &self,
        reference: &str,
        _: &str,
        _: &dyn BlobSource,
    ) -> Result<Image, Error> {
        Err(missing(reference))
    }

    async fn find_image(&self, reference: &str) -> Result<Image, Error> {
        let name = ImageReference::parse(reference)?.to_string();
        let is_here = self.state().local.contains_key(&name);
        is_here
            .then(|| image(&name))
            .ok_or_else(|| missing(reference))
    }

    async fn image_blobs(&self, reference: &str, _: &str) -> Result<ImageBlobs, Error> {
        Err(missing(reference))
    }

    async fn read_blob(&self, digest: &str, _: u64) -> Result<BlobStream, Error> {
        Err(missing(digest))
    }

    /// An image here is its name.
    async fn keep_image(&self, reference: &str) -> Result<(), Error> {
        self.find_image(reference).await.map(drop)
    }

    async fn remove_image(&self, image: &str) -> Result<(), Error> {
        let name = ImageReference::parse(image)?.to_string();
        let removed = self.state().local.remove(&name);
        removed.map(drop).ok_or_else(|| missing(image))
    }
}
