//! Sends a service's packets to a manager.

use std::sync::Arc;

use swarm_model::agent_call::{CaptureRequest, ReplyItem};
use swarm_proto::client::ReplySender;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::{config::Options, inspect::capture::Capture};

/// Captures until the call is cancelled, which drops the future.
pub(super) async fn run(
    options: &Arc<Options>,
    request: CaptureRequest,
    reply: &ReplySender,
) -> anyhow::Result<()> {
    let service = request.service.clone();
    let capture = Capture::open(Arc::clone(options), request.into()).await?;
    info!(service, "capturing packets for a manager");
    let send = |batch| async move { anyhow::Ok(reply.send(&[ReplyItem::Captured(batch)]).await?) };
    Box::pin(capture.forward(&CancellationToken::new(), send)).await
}
