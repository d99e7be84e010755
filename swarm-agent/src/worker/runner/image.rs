//! Gets the image of a task from its registry or from another node, and from the other of the two
//! if the first fails. A copy is stored under its digest, so that it changes no tag of this node.

use std::{pin::pin, time::Duration};

use async_trait::async_trait;
use futures::{StreamExt as _, TryStreamExt as _, future::ready};
use swarm_agent_executor::{
    BlobSource, BlobStream, Error as ExecutorError, ImageReference, PullFailure, PullOutcome,
    PullRequest,
};
use swarm_model::{
    agent_call::{CallFailure, ImageInfo, ReplyItem},
    error::ControlError,
    id::NodeId,
    types::{Condition, LocalImage, Task},
};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::{StepError, Steps};
use crate::worker::{WorkerContext, spec::pull_request};

/// How often all nodes are asked for a local image. They need a moment to reconnect after a change
/// of the leader.
const ROUNDS: u32 = 3;
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// The second attempt resumes a broken transfer, or starts anew if the first has continued the
/// wrong bytes of another source.
const ATTEMPTS_PER_SOURCE: u32 = 2;

/// The time between two looks at the last failure of a pull.
const FAILURE_POLL: Duration = Duration::from_secs(2);

/// An image that is in this node's store.
pub(super) struct Obtained {
    /// What to make the container of.
    pub(super) reference: String,
    /// Why it may be outdated.
    pub(super) warning: Option<String>,
}

/// Why no copy has arrived.
#[derive(Debug)]
enum Miss {
    /// This node cannot store it, from whatever source.
    Store(ExecutorError),
    Sources(String),
}

/// The image of one task.
pub(super) struct TaskImage<'a> {
    pub(super) host: &'a WorkerContext,
    pub(super) task: &'a Task,
}

impl TaskImage<'_> {
    /// Like [`Self::obtain`], and notes the failures after which the pull tries again.
    pub(super) async fn obtain_as_step(&self, steps: &Steps) -> Result<Obtained, StepError> {
        let mut obtaining = pin!(self.obtain());
        loop {
            if let Ok(obtained) = timeout(FAILURE_POLL, &mut obtaining).await {
                return obtained;
            }
            let failure = self.host.executor.pull_failure(&pull_request(self.task));
            steps.note_error(failure.map(|it| Condition::other(it.to_string())));
        }
    }

    pub(super) async fn obtain(&self) -> Result<Obtained, StepError> {
        let request = pull_request(self.task);
        let name = ImageReference::parse(&request.image).map_err(ExecutorError::from)?;
        let Some(image) = &self.task.spec.local_image else {
            return self.pull(&request, &name).await;
        };
        let name = name.with_digest(Some(&image.digest));
        let reference = name.familiar();
        let reason = match self.copy_local(&name, image).await {
            Ok(()) => None,
            Err(Miss::Store(error)) => return Err(error.into()),
            Err(Miss::Sources(reason)) => Some(reason),
        };
        if let Some(reason) = reason {
            // It may have been pushed since.
            let image = reference.clone();
            let request = PullRequest { image, ..request };
            if self.host.executor.pull(&request).await.is_err() {
                return Err(StepError::LocalImage { reference, reason });
            }
        }
        let warning = None;
        Ok(Obtained { reference, warning })
    }

    async fn pull(
        &self,
        request: &PullRequest,
        name: &ImageReference,
    ) -> Result<Obtained, StepError> {
        let obtained = |warning| Obtained {
            reference: request.image.clone(),
            warning,
        };
        let error = match self.host.executor.pull(request).await {
            Ok(PullOutcome::Kept { failure, .. }) => {
                let text = format!("pull failed, using the node's local image: {failure}");
                return Ok(obtained(Some(text)));
            }
            Ok(PullOutcome::Pulled(_) | PullOutcome::Present(_)) => return Ok(obtained(None)),
            Err(error) => error,
        };
        let Some(failure) = source_failure(&error) else {
            return Err(error.into());
        };
        // What a registry refuses this task is not taken from a node that had credentials.
        let is_refused = matches!(failure, PullFailure::Unauthorized { .. });
        match self.copy(name, !is_refused).await {
            Ok(_) if name.digest().is_some() => Ok(obtained(None)),
            Ok(image) => Ok(Obtained {
                reference: pinned(name, &image),
                warning: Some(format!(
                    "pull failed, using the image of manager {}: {failure}",
                    image.node
                )),
            }),
            Err(Miss::Store(error)) => Err(error.into()),
            Err(Miss::Sources(_)) => Err(error.into()),
        }
    }

    async fn copy_local(&self, name: &ImageReference, image: &LocalImage) -> Result<(), Miss> {
        if self.store(name, image, &NoSource).await.is_ok() {
            return Ok(());
        }
        for _ in 1..ROUNDS {
            match self.copy(name, true).await {
                Err(Miss::Sources(_)) => sleep(ROUND_PAUSE).await,
                done => return done.map(drop),
            }
        }
        self.copy(name, true).await.map(drop)
    }

    /// Copies the image from any node that the leader names.
    async fn copy(&self, name: &ImageReference, takes_pulled: bool) -> Result<LocalImage, Miss> {
        let find = |tried: Vec<NodeId>| async move {
            let leader = self.host.leader.connect()?;
            leader.find_image_source(&self.task.id, &tried).await
        };
        let copy = |image: LocalImage| async move {
            let source = Peer {
                of: self,
                node: &image.node,
            };
            self.store(name, &image, &source).await
        };
        let image = try_sources(find, copy, takes_pulled).await?;
        info!(image = %name, source = %image.node, "copied an image from another node");
        Ok(image)
    }

    async fn store(
        &self,
        name: &ImageReference,
        image: &LocalImage,
        source: &dyn BlobSource,
    ) -> Result<(), ExecutorError> {
        let (executor, reference) = (&self.host.executor, pinned(name, image));
        let stored = executor.pull_from(&reference, &image.digest, source).await;
        stored.map(drop)
    }
}

/// The name with its digest, or else with the image's.
fn pinned(name: &ImageReference, image: &LocalImage) -> String {
    let digest = name.digest().unwrap_or(&image.digest);
    name.clone().with_digest(Some(digest)).familiar()
}

/// The reason, if another source may do better.
fn source_failure(error: &ExecutorError) -> Option<&PullFailure> {
    let ExecutorError::NoSuchImage { failure, .. } = error else {
        return None;
    };
    let is_local = |it: &PullFailure| matches!(it, PullFailure::Store(_));
    failure.as_ref().filter(|failure| !is_local(failure))
}

/// Tries one source after the other. `find` names one that is not among those tried.
async fn try_sources<F, C>(
    find: impl Fn(Vec<NodeId>) -> F,
    copy: impl Fn(LocalImage) -> C,
    takes_pulled: bool,
) -> Result<LocalImage, Miss>
where
    F: Future<Output = Result<Option<ImageInfo>, ControlError>>,
    C: Future<Output = Result<(), ExecutorError>>,
{
    let mut tried = Vec::new();
    let mut reason = "no node that is up has it, for this node's platform".to_owned();
    loop {
        let ImageInfo { image, pulled, .. } = match find(tried.clone()).await {
            Ok(Some(found)) => found,
            Ok(None) => return Err(Miss::Sources(reason)),
            Err(error) => return Err(Miss::Sources(error.message)),
        };
        tried.push(image.node.clone());
        if pulled && !takes_pulled {
            continue;
        }
        for _ in 0..ATTEMPTS_PER_SOURCE {
            let Err(error) = copy(image.clone()).await else {
                return Ok(image);
            };
            let Some(failure) = source_failure(&error) else {
                return Err(Miss::Store(error));
            };
            warn!(image = image.digest, source = %image.node, %failure, "cannot copy an image");
            reason = format!("cannot copy it from node {}: {failure}", image.node);
        }
    }
}

/// Another node, through the leader.
struct Peer<'a> {
    of: &'a TaskImage<'a>,
    node: &'a NodeId,
}

#[async_trait]
impl BlobSource for Peer<'_> {
    async fn blob(&self, digest: &str, offset: u64) -> Result<BlobStream, PullFailure> {
        let failed = |failure: CallFailure| PullFailure::Source(failure.to_string());
        let leader = self.of.host.leader.connect();
        let leader = leader.map_err(|error| PullFailure::Source(error.message))?;
        let reply = leader.fetch_blob(&self.of.task.id, self.node, digest, offset);
        let chunks = reply.await.map_err(failed)?.try_filter_map(|item| {
            let ReplyItem::Data(bytes) = item else {
                return ready(Ok(None));
            };
            ready(Ok(Some(bytes.into())))
        });
        Ok(chunks.map_err(failed).boxed())
    }
}

/// Succeeds only for an image whose blobs are all here.
struct NoSource;

#[async_trait]
impl BlobSource for NoSource {
    async fn blob(&self, _digest: &str, _offset: u64) -> Result<BlobStream, PullFailure> {
        Err(PullFailure::NotFound)
    }
}

#[cfg(test)]
mod tests {

    use parking_lot::Mutex;
    use swarm_model::id::ID_LEN;

    use super::*;

    /// Each letter is a source: `g` is good, `b` sends wrong bytes, `p` has pulled the image, and
    /// with `f` this node's disk is full. Returns the attempts and the outcome.
    async fn attempts(sources: &str) -> (String, Result<LocalImage, Miss>) {
        let find = |tried: Vec<NodeId>| {
            let found = sources.chars().nth(tried.len()).map(|letter| ImageInfo {
                image: LocalImage {
                    node: letter.to_string().repeat(ID_LEN).parse().unwrap(),
                    ..LocalImage::default()
                },
                pulled: letter == 'p',
                pushed: false,
            });
            ready(Ok(found))
        };
        let made = Mutex::new(String::new());
        let copy = |image: LocalImage| {
            let letter = &image.node.as_str()[..1];
            made.lock().push_str(letter);
            let failure = match letter {
                "b" => PullFailure::Source("wrong bytes".to_owned()),
                "f" => PullFailure::Store("no space".to_owned()),
                _ => return ready(Ok(())),
            };
            let (image, failure) = (String::new(), Some(failure));
            ready(Err(ExecutorError::NoSuchImage { image, failure }))
        };
        let outcome = try_sources(find, copy, false).await;
        (made.into_inner(), outcome)
    }

    #[tokio::test]
    async fn a_failing_source_is_replaced_but_a_full_disk_ends_the_search() {
        let (made, outcome) = attempts("bpg").await;
        assert_eq!((made.as_str(), outcome.is_ok()), ("bbg", true));
        let (made, outcome) = attempts("fg").await;
        assert!(made == "f" && matches!(outcome, Err(Miss::Store(_))));
        let (_, outcome) = attempts("b").await;
        assert!(matches!(outcome, Err(Miss::Sources(text)) if text.ends_with("wrong bytes")));
    }
}
