//! Images and volumes of this host, as the Engine API shows them.

use std::{pin::pin, sync::Arc};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{Either, select},
    stream::BoxStream,
};
use swarm_agent_engine_api::{HostError, PullEvent};
use swarm_agent_executor::{
    self as executor, Executor, ImageReference, PullProgress, PullRequest, PullStep,
};
use swarm_api::{
    Refusal,
    image::{self, Image, pull::LayerStep},
    volume::NodeVolume,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{containers::convert, host::registry_error};
use crate::cluster::membership::failed;

/// Messages about a pull that a slow client may be behind. Further ones wait.
const BACKLOG: usize = 64;

pub(super) async fn images(executor: &dyn Executor) -> Result<Vec<Image>, HostError> {
    let found = executor.images().await;
    let found = found.map_err(|error| failed("listing images", &error))?;
    Ok(image::merge(found.into_iter().map(convert::image)))
}

/// Pulls an image while somebody reads the stream.
pub(super) fn pull(
    executor: Arc<dyn Executor>,
    request: PullRequest,
) -> BoxStream<'static, PullEvent> {
    let (sender, receiver) = mpsc::channel(BACKLOG);
    tokio::spawn(async move {
        let gone = sender.clone();
        let pulling = pin!(report(executor.as_ref(), &request, &sender));
        // A client that leaves ends its pull.
        select(pulling, pin!(gone.closed())).await;
    });
    ReceiverStream::new(receiver).boxed()
}

async fn report(executor: &dyn Executor, request: &PullRequest, client: &mpsc::Sender<PullEvent>) {
    let name = ImageReference::parse(&request.image).map_or_else(
        |_| request.image.clone(), // the pull itself refuses it
        |reference| reference.to_string(),
    );
    let before = local_digest(executor, &name).await;
    let mut steps = executor
        .pulling()
        .filter(|step| std::future::ready(step.image == name));
    let mut pulling = executor.pull_or_fail(request);
    let outcome = loop {
        match select(pulling, steps.next()).await {
            Either::Left((outcome, _)) => break outcome,
            Either::Right((None, unfinished)) => break unfinished.await,
            Either::Right((Some(step), unfinished)) => {
                pulling = unfinished;
                tell(client, layer(step)).await;
            }
        }
    };
    while let Some(Some(step)) = steps.next().now_or_never() {
        tell(client, layer(step)).await;
    }
    let end = match outcome {
        Ok(image) => PullEvent::Done {
            is_new: before.as_ref() != Some(&image.manifest_digest),
            digest: image.manifest_digest,
        },
        Err(error) => PullEvent::Failed(registry_error(&request.image, &error)),
    };
    tell(client, end).await;
}

async fn tell(client: &mpsc::Sender<PullEvent>, event: PullEvent) {
    // The pull ends by itself when the client is gone.
    drop(client.send(event).await);
}

/// Digest of the image that the node has under a name.
async fn local_digest(executor: &dyn Executor, name: &str) -> Option<String> {
    let images = executor.images().await.ok()?.into_iter();
    let mut named = images.filter(|image| image.reference == name);
    named.next().map(|image| image.manifest_digest)
}

fn layer(progress: PullProgress) -> PullEvent {
    let step = match progress.step {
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
    };
    PullEvent::Layer(progress.layer, step)
}

pub(super) fn volume(found: executor::Volume) -> NodeVolume {
    NodeVolume {
        name: found.name,
        mountpoint: found.mountpoint.display().to_string(),
        labels: found.labels,
        options: found.options,
        created_at: found.created_at,
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "every other error has no status of its own"
)]
pub(super) fn volume_error(error: &executor::Error) -> HostError {
    match error {
        executor::Error::VolumeInUse { .. } => Refusal::new(409, error.to_string()).into(),
        executor::Error::InvalidVolumeName { .. } | executor::Error::VolumeOptions { .. } => {
            Refusal::invalid(error.to_string()).into()
        }
        _ => failed("volume", error),
    }
}
