//! Lets a node copy the image of one of its tasks from another node. The leader finds the source
//! and relays the blobs; [`Transfer`] has the rules.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use swarm_manager_core::local_images::Transfer;
use swarm_model::{
    agent_call::{AgentRequest, CallFailure, ImageInfo, ReplyItem},
    error::{Code, ControlError},
    id::{NodeId, TaskId},
};
use swarm_proto::{Wire as _, client::AGENT_CALL_TIMEOUT, wire};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use tonic::Status;

use super::relay::{ACCEPT_TIMEOUT, Parts, begin, copy, next_part, respond};
use crate::daemon::{
    Running,
    api::{malformed, refuse},
};

/// Number of nodes that are asked for an image at the same time. The first to reply is the source.
const CONCURRENT_QUERIES: usize = 8;
/// Number of blobs that pass the leader at the same time. Each takes up to 2 MiB of buffers.
const MAX_TRANSFERS: usize = 8;
/// How many of them one node may have.
const MAX_TRANSFERS_PER_NODE: usize = 3;
/// A transfer ends if fewer than [`MIN_PROGRESS_BYTES`] pass in this time, whichever end is slow.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);
const MIN_PROGRESS_BYTES: usize = 64 * 1024;

/// Limits the transfers of the swarm and of each node.
#[derive(Debug)]
pub(super) struct TransferSlots {
    all: Semaphore,
    by_node: Mutex<BTreeMap<NodeId, Weak<Semaphore>>>,
}

impl Default for TransferSlots {
    fn default() -> Self {
        Self {
            all: Semaphore::new(MAX_TRANSFERS),
            by_node: Mutex::default(),
        }
    }
}

impl TransferSlots {
    fn of_node(&self, node: NodeId) -> Arc<Semaphore> {
        let mut by_node = self.by_node.lock();
        by_node.retain(|_, slots| slots.strong_count() > 0);
        let entry = by_node.entry(node).or_default();
        let slots = entry.upgrade();
        let slots = slots.unwrap_or_else(|| Arc::new(Semaphore::new(MAX_TRANSFERS_PER_NODE)));
        *entry = Arc::downgrade(&slots);
        slots
    }
}

/// A node other than those `tried` that has the image of the caller's task.
pub(super) async fn find_source(
    running: &Running,
    caller: &NodeId,
    task: &TaskId,
    tried: &[NodeId],
) -> Result<Option<ImageInfo>, ControlError> {
    let (reference, sources) = {
        let store = running.raft.store().read();
        let transfer = Transfer::of(&store, caller, task)?;
        (transfer.reference.to_string(), transfer.sources(tried))
    };
    let request = AgentRequest::FindImage { reference }.to_wire();
    let queries = stream::iter(sources).map(|source| {
        let request = request.clone();
        async move {
            let found = timeout(ACCEPT_TIMEOUT, query(running, source, request)).await;
            found.ok().flatten()
        }
    });
    let mut replies = queries.buffer_unordered(CONCURRENT_QUERIES).boxed();
    let search = async {
        while let Some(reply) = replies.next().await {
            let Some(found) = reply else { continue };
            let store = running.raft.store().read();
            if Transfer::of(&store, caller, task)?.accepts(&found.image.node, &found.image) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    };
    let found = timeout(AGENT_CALL_TIMEOUT, search).await;
    found.unwrap_or(Ok(None))
}

async fn query(running: &Running, node: NodeId, request: wire::AgentRequest) -> Option<ImageInfo> {
    let mut accepted = begin(running, &node, Some(request)).await.ok()?;
    let item = next_part(&mut accepted.upload).await.ok()?.items.pop()?;
    let Ok(ReplyItem::Image(mut found)) = ReplyItem::from_wire(item) else {
        return None;
    };
    found.image.node = node;
    Some(found)
}

/// Relays a blob of the image of the caller's task. The source checks that it is part of the image.
pub(super) fn fetch_blob(
    running: Arc<Running>,
    caller: NodeId,
    request: wire::FetchBlobRequest,
) -> Result<Parts, Status> {
    let task = TaskId::from_wire(request.task).map_err(malformed)?;
    let source = NodeId::from_wire(request.source).map_err(malformed)?;
    let reference = {
        let store = running.raft.store().read();
        let transfer = Transfer::of(&store, &caller, &task).map_err(refuse)?;
        if !transfer.may_come_from(&source) {
            let text = format!("node {source} is no source for the image of task {task}");
            return Err(refuse(ControlError::new(Code::PermissionDenied, text)));
        }
        transfer.reference.to_string()
    };
    let request = AgentRequest::ReadBlob {
        reference,
        digest: request.digest,
        offset: request.offset,
    };
    Ok(respond(running, |running, parts| async move {
        let slots = &running.agents.transfers;
        let own = slots.of_node(caller);
        let _slots = (own.acquire().await, slots.all.acquire().await);
        let mut accepted = begin(&running, &source, Some(request.to_wire())).await?;
        let bytes = AtomicUsize::new(0);
        tokio::select! {
            copied = copy(&mut accepted.upload, &parts, usize::MAX, &bytes) => copied,
            () = stalled(&bytes) => Err(CallFailure::Error("the transfer has stalled".to_owned())),
        }
    }))
}

/// Resolves when a transfer makes too little progress.
async fn stalled(bytes: &AtomicUsize) {
    loop {
        let before = bytes.load(Ordering::Relaxed);
        sleep(PROGRESS_INTERVAL).await;
        if bytes.load(Ordering::Relaxed) - before < MIN_PROGRESS_BYTES {
            return;
        }
    }
}
