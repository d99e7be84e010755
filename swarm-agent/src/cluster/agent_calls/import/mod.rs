//! This node's part of `import docker`: copies volumes and images from the dockerd beside it, and
//! volumes back.

mod dockerd;
mod survey;

use std::{collections::BTreeMap, io, path::PathBuf, pin::pin, sync::Arc, time::Duration};

use anyhow::{Context as _, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use swarm_agent_executor::{Executor, PullRequest, Status, Volume, copier, rules::uses_volume};
use swarm_api::volume::VolumeCreate;
use swarm_core::{
    agent_call::{ImportReply, ImportRequest, ReplyItem},
    time::Timestamp,
};
use swarm_proto::{client::ReplySender, now};
use tokio::{
    sync::{Mutex, watch},
    time::timeout,
};

use self::dockerd::Dockerd;
use crate::{config::Options, worker::registry_auth::credentials};

/// The label of a volume that an import has made. No import writes to any other.
const IMPORTED: &str = "swarm.import.from";
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Takes the bytes that are done, and is closed when the call is cancelled.
type Progress = watch::Sender<u64>;

#[derive(Debug)]
pub(super) struct Importer {
    options: Arc<Options>,
    executor: Arc<dyn Executor>,
    dockerd: Dockerd,
    /// Held by the thread that copies a volume, which outlives a cancelled call by a moment. It
    /// has the start and the id of each volume's latest pass.
    copying: Arc<Mutex<BTreeMap<String, (Timestamp, u64)>>>,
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
        let began = match request {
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
                let since = Some(since).filter(|time| !time.is_zero());
                self.copy_volume(&name, to_docker, since, progress).await
            }
            ImportRequest::CopyImage { reference, auth } => {
                self.copy_image(reference, &auth, progress).await
            }
        };
        began.map(ImportReply::Copied)
    }

    async fn copy_volume(
        &self,
        name: &str,
        to_docker: bool,
        since: Option<Timestamp>,
        progress: Progress,
    ) -> anyhow::Result<Timestamp> {
        let lock = Arc::clone(&self.copying).lock_owned().await;
        let (docker, own) = self.pair(name, to_docker).await?;
        if !own.options.is_empty() {
            return Ok(now()); // both mount the same files
        }
        let mut ends = [
            (docker, self.docker_user(name).await?),
            (own.mountpoint, self.own_user(name).await?),
        ];
        if to_docker {
            ends.reverse();
        }
        let [(source, reader), (destination, writer)] = ends;
        if let Some(user) = writer.or_else(|| reader.filter(|_| since.is_some())) {
            bail!("{user} runs with it");
        }
        let index = self.options.state_dir.join("import").join(name);
        let name = name.to_owned();
        let copied = tokio::task::spawn_blocking(move || {
            let (mut passes, began) = (lock, now());
            let base = passes.remove(&name).filter(|(it, _)| Some(*it) == since);
            let pass = copier::Pass {
                base: base.map(|(_, id)| id),
                is_last: since.is_some(),
            };
            let mut report = |bytes| progress.send(bytes).map_err(io::Error::other);
            let summary = copier::copy(&source, &destination, &index, pass, &mut report)?;
            passes.insert(name, (began, summary.id));
            io::Result::Ok(began)
        });
        Ok(copied.await??)
    }

    /// The directory of Docker's volume, and our volume. The destination is made if it is missing.
    async fn pair(&self, name: &str, to_docker: bool) -> anyhow::Result<(PathBuf, Volume)> {
        let (docker, own) = match (
            self.dockerd.volume(name).await?,
            self.own_volume(name).await?,
        ) {
            (Some(docker), Some(own)) => {
                let options = docker.options.clone().unwrap_or_default();
                ensure!(
                    is_copy(&own, &options),
                    "both engines have a volume of this name"
                );
                (docker, own)
            }
            (Some(docker), None) if !to_docker && docker.driver == "local" => {
                let mut labels = docker.labels.clone().unwrap_or_default();
                labels.insert(IMPORTED.to_owned(), "docker".to_owned());
                let options = docker.options.clone().unwrap_or_default();
                let own = self.executor.create_volume(name, &labels, &options).await?;
                (docker, own)
            }
            (None, Some(own)) if to_docker => {
                let request = VolumeCreate {
                    name: name.to_owned(),
                    driver_opts: own.options.clone(),
                    labels: own.labels.clone(),
                    ..VolumeCreate::default()
                };
                (self.dockerd.create_volume(&request).await?, own)
            }
            (_, _) => bail!("there is no local volume to copy"),
        };
        ensure!(
            docker.driver == "local",
            "it belongs to the plugin {}",
            docker.driver
        );
        Ok((docker.mountpoint.into(), own))
    }

    async fn own_volume(&self, name: &str) -> anyhow::Result<Option<Volume>> {
        let mut volumes = self.executor.volumes().await?.into_iter();
        Ok(volumes.find(|volume| volume.name == name))
    }

    async fn docker_user(&self, volume: &str) -> anyhow::Result<Option<String>> {
        let mut running = self.dockerd.containers().await?.into_iter();
        let user = running.find(|it| it.volumes.values().any(|name| name == volume));
        Ok(user.map(|it| format!("Docker's container {}", it.name)))
    }

    async fn own_user(&self, volume: &str) -> anyhow::Result<Option<String>> {
        let all = self.executor.list().await?.into_iter();
        let mut running = all.filter(|it| matches!(it.status, Status::Running { .. }));
        let user = running.find(|it| uses_volume(&it.spec, volume));
        Ok(user.map(|it| format!("the container {}", it.name)))
    }

    /// An archive of `docker save` may have other digests than the registry's image.
    async fn copy_image(
        &self,
        image: String,
        auth: &str,
        progress: Progress,
    ) -> anyhow::Result<Timestamp> {
        let began = now();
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
        Ok(began)
    }
}

/// Whether our volume stands for one of Docker's with these options.
fn is_copy(own: &Volume, options: &BTreeMap<String, String>) -> bool {
    own.options == *options && (!options.is_empty() || own.labels.contains_key(IMPORTED))
}
