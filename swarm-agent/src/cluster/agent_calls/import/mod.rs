//! This node's part of `import docker`: copies volumes and images from the dockerd beside it, and
//! volumes back.

mod anonymous;
mod copy;
mod dockerd;
mod survey;
mod volumes;

use std::{pin::pin, sync::Arc, time::Duration};

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _};
use swarm_agent_executor::{Executor, PullRequest};
use swarm_model::{
    agent_call::{ImportReply, ImportRequest, ReplyItem},
    import::Side,
};
use swarm_proto::{client::ReplySender, now};
use tokio::{
    sync::{Mutex, watch},
    time::timeout,
};

use self::{dockerd::Dockerd, volumes::Names};
use crate::{cluster::cleanup, config::Options, worker::registry_auth::credentials};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Takes the bytes that are done, and is closed when the call is cancelled.
type Progress = watch::Sender<u64>;

#[derive(Debug)]
pub(super) struct Importer {
    options: Arc<Options>,
    executor: Arc<dyn Executor>,
    dockerd: Dockerd,
    /// Held by the thread that copies a volume, which outlives a cancelled call by a moment.
    copying: Arc<Mutex<()>>,
}

impl Importer {
    pub(super) fn new(options: Arc<Options>, executor: Arc<dyn Executor>) -> Self {
        Self {
            dockerd: Dockerd(options.import_from.clone()),
            options,
            executor,
            copying: Arc::default(),
        }
    }

    pub(super) async fn run(
        &self,
        request: ImportRequest,
        reply: &ReplySender,
    ) -> anyhow::Result<()> {
        let (progress, bytes) = watch::channel(0);
        let mut step = pin!(self.step(request, progress));
        loop {
            if let Ok(end) = timeout(PROGRESS_INTERVAL, &mut step).await {
                return Ok(reply.send(&[ReplyItem::Import(end?)]).await?);
            }
            let so_far = ImportReply::Progress(*bytes.borrow());
            reply.send(&[ReplyItem::Import(so_far)]).await?;
        }
    }

    async fn step(
        &self,
        request: ImportRequest,
        progress: Progress,
    ) -> anyhow::Result<ImportReply> {
        let began = now();
        match request {
            ImportRequest::Survey { volumes, images } => {
                return self
                    .survey(&volumes, &images)
                    .await
                    .map(ImportReply::Survey);
            }
            ImportRequest::CopyVolume {
                name,
                to_docker,
                since,
            } => {
                let to = if to_docker { Side::Docker } else { Side::Own };
                let (names, is_last) = (Names::same(&name), !since.is_zero());
                self.copy_volume(names, to, is_last, progress).await?;
            }
            ImportRequest::CopyImage { reference, auth } => {
                self.copy_image(reference, &auth, progress).await?;
            }
            ImportRequest::SaveAnonymousVolumes {
                service_id,
                service_name,
                is_last,
            } => {
                let service = (&*service_id, &*service_name);
                self.save_anonymous_volumes(service, is_last, progress)
                    .await?;
            }
            ImportRequest::DiscardChanges { name } => self.discard_changes(&name).await?,
            ImportRequest::KeepAnonymousVolumes { service_id } => {
                cleanup::keep_volumes(&*self.executor, Some(&service_id)).await?;
            }
        }
        Ok(ImportReply::Copied(began))
    }

    /// An archive of `docker save` may have other digests than the registry's image.
    async fn copy_image(
        &self,
        image: String,
        auth: &str,
        progress: Progress,
    ) -> anyhow::Result<()> {
        if !image.contains('@')
            && let Some(archive) = self.dockerd.save(&image).await?
        {
            let counted = archive.inspect_ok(move |chunk| {
                progress.send_modify(|bytes| *bytes += chunk.len() as u64);
            });
            let store = self
                .executor
                .operations()
                .context("images cannot be loaded")?;
            store.load(counted.boxed(), "").await?;
        } else {
            let auth = credentials(auth);
            self.executor.pull(&PullRequest { image, auth }).await?;
        }
        Ok(())
    }
}
