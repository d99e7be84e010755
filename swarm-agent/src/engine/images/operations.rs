//! Between the Engine API and the executor's [`ImageOperations`]: pushes, new images and errors.

use std::{pin::pin, sync::Arc};

use futures::{StreamExt as _, future::select, stream::BoxStream};
use serde_json::json;
use swarm_agent_engine_api::{HostError, PushEvent};
use swarm_agent_executor::{self as executor, ImageOperations, PullRequest, parse_signal};
use swarm_api::{
    HttpError,
    image::{pull::PushStep, request::NewImage},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::BACKLOG;

/// Pushes an image until the stream is dropped.
pub(super) fn push(
    operations: Arc<dyn ImageOperations>,
    request: PullRequest,
    platform: String,
) -> BoxStream<'static, PushEvent> {
    let (progress, steps) = mpsc::channel(BACKLOG);
    let (finished, end) = mpsc::channel(1);
    tokio::spawn(async move {
        let pushing = async {
            let event = match operations.push(&request, &platform, &progress).await {
                Ok(executor::BlobInfo { digest, size, .. }) => PushEvent::Done { digest, size },
                Err(error) => PushEvent::Failed(refusal(&error)),
            };
            drop(finished.send(event).await);
        };
        select(pin!(pushing), pin!(finished.closed())).await;
    });
    let steps =
        ReceiverStream::new(steps).map(|(layer, it)| PushEvent::Layer(layer, push_step(it)));
    steps.chain(ReceiverStream::new(end)).boxed()
}

pub(in crate::engine) fn push_step(step: executor::PushStep) -> PushStep {
    match step {
        executor::PushStep::Preparing => PushStep::Preparing,
        executor::PushStep::Pushing {
            done_bytes,
            total_bytes,
        } => PushStep::Pushing {
            current: done_bytes,
            total: total_bytes,
        },
        executor::PushStep::Pushed => PushStep::Pushed,
        executor::PushStep::Present => PushStep::Present,
        executor::PushStep::Mounted(repository) => PushStep::Mounted(repository),
    }
}

pub(super) fn new_image(new: &NewImage) -> Result<executor::NewImage, HostError> {
    let signal = &new.settings.stop_signal;
    if !signal.is_empty() {
        parse_signal(signal).map_err(|error| HttpError::invalid(error.to_string()))?;
    }
    Ok(executor::NewImage {
        name: new.name.clone(),
        settings: json!(new.settings),
        author: new.author.clone(),
        comment: new.comment.clone(),
        created_by: new.created_by.clone(),
    })
}

pub(super) fn refusal(error: &executor::Error) -> HostError {
    use executor::Error::{InvalidImage, InvalidReference, NoSuchContainer, NoSuchImage};
    let status = if matches!(error, NoSuchImage { .. } | NoSuchContainer { .. }) {
        404
    } else if matches!(error, InvalidImage(_) | InvalidReference(_)) {
        400
    } else {
        500
    };
    HttpError::new(status, error.to_string()).into()
}
