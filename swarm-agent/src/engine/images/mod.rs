//! [`Images`]: the executor's images as the Engine API shows them, pulls, and requests to
//! registries.

mod operations;

use std::{collections::BTreeSet, io, pin::pin, sync::Arc};

use async_trait::async_trait;
use futures::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{Either, select},
    stream::{self, BoxStream},
};
use serde_json::Value;
use swarm_agent_engine_api::{FileStream, HostError, Images, ImportSource, PullEvent, PushEvent};
use swarm_agent_executor::{
    self as executor, ContainerId, Executor, ImageOperations, ImageReference, PullFailure,
    PullProgress, PullRequest, PullStep, RegistryCredentials, resolve_image,
};
use swarm_api::{
    HttpError,
    image::{
        self, Image, ImageDigest,
        login::Login,
        pull::LayerStep,
        request::{NewImage, Search},
    },
    json::parse_rfc3339,
};
use swarm_model::{
    assignments, local_images,
    time::Timestamp,
    types::{Labels, Platform},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use self::operations::{new_image, refusal};
use super::LocalHost;
use crate::{cluster::membership::failed, worker::registry_auth::credentials};
pub(super) use operations::push_step;

/// Messages about a pull or a push that a slow client may be behind. Further ones wait.
const BACKLOG: usize = 64;

impl LocalHost {
    pub(super) fn operations(&self) -> Result<Arc<dyn ImageOperations>, HostError> {
        let unsupported = || HttpError::unsupported("changing the images of this executor").into();
        self.executor().operations().ok_or_else(unsupported)
    }
}

pub(super) fn request(reference: &str, auth: &str) -> PullRequest {
    PullRequest {
        image: reference.to_owned(),
        auth: credentials(auth),
    }
}

#[async_trait]
impl Images for LocalHost {
    async fn images(&self) -> Result<Vec<Image>, HostError> {
        let found = self.executor().images().await;
        let found = found.map_err(|error| failed("listing images", &error))?;
        Ok(image::merge(found.into_iter().map(image)))
    }

    fn assigned_digests(&self) -> Option<BTreeSet<String>> {
        let assignments = self.member.parts().state.assignments().ok()??;
        Some(local_images::needed_in(&assignments))
    }

    fn standby_images(&self) -> Vec<String> {
        let assigned = self.member.parts().state.assignments().ok().flatten();
        let volumes = assigned.iter().flat_map(assignments::volumes);
        let used = volumes.filter(|it| it.volume.active_user().is_some());
        let standbys = used.filter_map(|it| it.volume.standby.as_ref());
        let of_sleepers = assigned.iter().flat_map(swarm_agent_core::sleep::images);
        (standbys.flat_map(|it| it.images.clone()).chain(of_sleepers)).collect()
    }

    fn pull_image(
        &self,
        reference: &str,
        auth: &str,
        platform: &str,
    ) -> BoxStream<'static, PullEvent> {
        let executor = Arc::clone(&self.member.parts().executor);
        pull(executor, request(reference, auth), platform.to_owned())
    }

    fn push_image(&self, name: &str, auth: &str, platform: &str) -> BoxStream<'static, PushEvent> {
        match self.operations() {
            Ok(store) => operations::push(store, request(name, auth), platform.to_owned()),
            Err(error) => stream::iter([PushEvent::Failed(error)]).boxed(),
        }
    }

    async fn tag_image(&self, reference: &str, name: &ImageReference) -> Result<(), HostError> {
        let tagged = self.operations()?.tag(reference, name).await;
        tagged.map(drop).map_err(|error| refusal(&error))
    }

    async fn keep_image(&self, id: &str) -> Result<(), HostError> {
        let kept = self.executor().keep_image(id).await;
        kept.map_err(|error| refusal(&error))
    }

    async fn save_images(
        &self,
        references: &[String],
        platform: &str,
    ) -> Result<FileStream, HostError> {
        let archive = self.operations()?.save(references, platform).await;
        archive.map_err(|error| refusal(&error))
    }

    async fn load_images(
        &self,
        archive: FileStream,
        platform: &str,
    ) -> Result<Vec<Image>, HostError> {
        let loaded = self.operations()?.load(archive, platform).await;
        let loaded = loaded.map_err(|error| refusal(&error))?;
        Ok(loaded.into_iter().map(image).collect())
    }

    async fn import_image(
        &self,
        source: ImportSource,
        new: &NewImage,
        platform: &str,
    ) -> Result<String, HostError> {
        let new = new_image(new)?;
        let files = match source {
            ImportSource::Upload(files) => files,
            ImportSource::Url(url) => {
                let registries = self.member.parts().options.registries();
                let body = executor::download(&url, &registries).await;
                let body = body.map_err(|error| failed("downloading the archive", &error))?;
                body.map_err(io::Error::other).boxed()
            }
        };
        let imported = self.operations()?.import(files, &new, platform).await;
        Ok(imported.map_err(|error| refusal(&error))?.config_digest)
    }

    async fn commit(
        &self,
        container: &str,
        new: &NewImage,
        pause: bool,
    ) -> Result<String, HostError> {
        let id = ContainerId::new(container).map_err(|error| refusal(&error))?;
        let committed = self
            .operations()?
            .commit(&id, &new_image(new)?, pause)
            .await;
        Ok(committed.map_err(|error| refusal(&error))?.config_digest)
    }

    async fn remote_tags(&self, repository: &str, auth: &str) -> Result<Vec<String>, HostError> {
        let registries = self.member.parts().options.registries();
        let tags = executor::list_tags(&request(repository, auth), &registries).await;
        tags.map_err(|error| registry_error(repository, &error))
    }

    async fn search(&self, search: &Search, auth: &str) -> Result<Value, HostError> {
        let Search {
            registry,
            term,
            limit,
        } = search;
        let (user, registries) = (credentials(auth), self.member.parts().options.registries());
        let found = executor::search(registry, term, *limit, user.as_ref(), &registries).await;
        found.map_err(|failure| failed("searching the registry", &failure))
    }

    async fn remove_image(&self, name: &str) -> Result<(), HostError> {
        match self.executor().remove_image(name).await {
            Ok(()) | Err(executor::Error::NoSuchImage { .. }) => Ok(()),
            Err(error) => Err(failed("removing an image", &error)),
        }
    }

    async fn image_digest(&self, reference: &str, auth: &str) -> Result<ImageDigest, HostError> {
        let request = request(reference, auth);
        let registries = self.member.parts().options.registries();
        let found = resolve_image(&request, &registries)
            .await
            .map_err(|error| registry_error(reference, &error))?;
        Ok(ImageDigest {
            media_type: found.media_type,
            digest: found.digest,
            size: found.size_bytes,
            platforms: found
                .platforms
                .into_iter()
                .map(|(os, architecture)| Platform { architecture, os })
                .collect(),
        })
    }

    async fn log_in(&self, login: &Login) -> Result<(), HostError> {
        let credentials =
            RegistryCredentials::of_user(login.username.clone(), login.password.clone());
        let registry = login.registry();
        let registries = self.member.parts().options.registries();
        let known = executor::log_in(registry, &credentials, &registries).await;
        known.map_err(|failure| {
            let refusal = if matches!(failure, PullFailure::Unauthorized { .. }) {
                let text = format!("{registry}: unauthorized: incorrect username or password");
                HttpError::new(401, text)
            } else {
                HttpError::new(500, format!("login failed: {failure}"))
            };
            refusal.into()
        })
    }
}

/// Pulls an image until the stream is dropped.
fn pull(
    executor: Arc<dyn Executor>,
    request: PullRequest,
    platform: String,
) -> BoxStream<'static, PullEvent> {
    let (sender, receiver) = mpsc::channel(BACKLOG);
    tokio::spawn(async move {
        let gone = sender.clone();
        let pulling = pin!(report(executor.as_ref(), &request, &platform, &sender));
        // A client that leaves ends its pull.
        select(pulling, pin!(gone.closed())).await;
    });
    ReceiverStream::new(receiver).boxed()
}

async fn report(
    executor: &dyn Executor,
    request: &PullRequest,
    platform: &str,
    client: &mpsc::Sender<PullEvent>,
) {
    let name = ImageReference::parse(&request.image).map_or_else(
        |_| request.image.clone(), // the pull itself refuses it
        |reference| reference.to_string(),
    );
    let before = local_digest(executor, &name).await;
    let mut steps = executor
        .pulling()
        .filter(|step| std::future::ready(step.image == name));
    let mut pulling = executor.pull_or_fail(request, platform);
    let outcome = loop {
        match select(pulling, steps.next()).await {
            Either::Left((outcome, _)) => break outcome,
            Either::Right((None, unfinished)) => break unfinished.await,
            Either::Right((Some(step), unfinished)) => {
                pulling = unfinished;
                send(client, layer(step)).await;
            }
        }
    };
    while let Some(Some(step)) = steps.next().now_or_never() {
        send(client, layer(step)).await;
    }
    let end = match outcome {
        Ok(image) => PullEvent::Done {
            is_new: before.as_ref() != Some(&image.manifest_digest),
            digest: image.manifest_digest,
        },
        Err(error) => PullEvent::Failed(registry_error(&request.image, &error)),
    };
    send(client, end).await;
}

async fn send(client: &mpsc::Sender<PullEvent>, event: PullEvent) {
    // The pull ends by itself when the client is gone.
    drop(client.send(event).await);
}

/// Digest of the image that the node has under a name.
async fn local_digest(executor: &dyn Executor, name: &str) -> Option<String> {
    Some(executor.find_image(name).await.ok()?.manifest_digest)
}

fn layer(progress: PullProgress) -> PullEvent {
    PullEvent::Layer(progress.layer, layer_step(progress.step))
}

pub(super) const fn layer_step(step: PullStep) -> LayerStep {
    match step {
        PullStep::Present => LayerStep::Present,
        PullStep::Downloading {
            done_bytes,
            total_bytes,
        } => LayerStep::Downloading {
            current: done_bytes,
            total: total_bytes,
        },
        PullStep::Downloaded => LayerStep::Downloaded,
        PullStep::Complete => LayerStep::Complete,
    }
}

fn registry_error(reference: &str, error: &executor::Error) -> HostError {
    if let executor::Error::NoSuchImage {
        failure: Some(failure),
        ..
    } = error
    {
        if *failure == PullFailure::NotFound {
            return HttpError::new(404, error.to_string()).into();
        }
        if matches!(failure, PullFailure::Unauthorized { .. }) {
            return HttpError::new(401, failure.to_string()).into();
        }
        if matches!(failure, PullFailure::Unreachable { .. }) {
            return HostError::RegistryUnreachable(error.to_string());
        }
    }
    if matches!(error, executor::Error::InvalidReference { .. }) {
        return HttpError::invalid(format!("invalid reference format: {reference}")).into();
    }
    if matches!(error, executor::Error::InvalidImage(_)) {
        return refusal(error);
    }
    failed("querying the registry", error)
}

/// An image of this node.
fn image(found: executor::Image) -> Image {
    let reference = ImageReference::parse(&found.reference).ok();
    let tagged = reference.iter().filter(|name| name.digest().is_none());
    Image {
        tags: tagged.map(ImageReference::familiar).collect(),
        digests: reference
            .iter()
            .filter(|name| found.pullable || found.pushed || name.digest().is_some())
            .map(|name| format!("{}@{}", name.familiar_name(), found.manifest_digest))
            .collect(),
        id: found.config_digest,
        manifests: found.stored_digests,
        parent: found.parent,
        tagged_at: found.tagged_at,
        created_at: built_at(&found.document),
        size: found.size_bytes,
        labels: Labels::from_iter(found.labels),
        layers: found.layers,
        configuration: found.document,
    }
}

/// When an image was built. Some builders leave it out, so that equal content gives equal images.
fn built_at(configuration: &Value) -> Timestamp {
    let text = configuration.get("created").and_then(Value::as_str);
    text.and_then(parse_rfc3339).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_have_the_names_that_docker_shows() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let image = |reference: String| {
            image(executor::Image {
                reference,
                manifest_digest: digest.clone(),
                pullable: true,
                ..executor::Image::default()
            })
        };
        let tagged = image(String::from("docker.io/library/web:1"));
        assert_eq!(tagged.tags, ["web:1"]);
        assert_eq!(tagged.digests, [format!("web@{digest}")]);
        let pinned = image(format!("host:5000/a/web@{digest}"));
        assert_eq!(pinned.tags, [""; 0]);
        assert_eq!(pinned.digests, [format!("host:5000/a/web@{digest}")]);
    }
}
