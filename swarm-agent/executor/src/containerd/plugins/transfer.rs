//! Pulls and pushes plugins. In a registry a plugin is an image whose configuration has a media
//! type of its own.

use std::io;
use std::path::{Path, PathBuf};

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use swarm_agent_images::image::compose::PLUGIN_CONFIG;
use swarm_agent_images::registry::{
    Content, Fault, ImageManifest, Manifest, Repository, Search, Session, Uploaded, version,
};
use swarm_executor_base::sys::blocking::blocking;
use tokio::fs::File;
use tokio::io::AsyncWriteExt as _;
use tokio_util::io::ReaderStream;

use super::package::{CONFIG, MANIFEST, PluginPackage, digest_of};
use crate::containerd::image::transfer::push::refusal as push_refusal;
use crate::{
    BlobInfo, BlobStream, Error, ImageReference, PullFailure, PullRequest, PullStep, PushStep,
    Registries,
};

/// Bytes of a layer between two reports.
const REPORT_BYTES: u64 = 1 << 20;
const CHUNK_BYTES: usize = 256 << 10;

/// Gets the digest of a layer, and what has happened to it.
type Report<'a, Step> = &'a (dyn Fn(&str, Step) + Sync);

/// A plugin in a registry, of which only the manifest and the configuration have been read.
#[derive(Debug)]
pub struct RemotePlugin {
    repository: Repository,
    manifest: Manifest,
    layers: Vec<BlobInfo>,
    config: Vec<u8>,
}

impl RemotePlugin {
    pub async fn open(request: &PullRequest, registries: &Registries) -> Result<Self, Error> {
        let name = ImageReference::parse(&request.image)?;
        let repository = Repository::new(registries, &name, request.auth.as_ref());
        let repository = repository.map_err(Error::Registry)?;
        let (manifest, parts) = select(&repository, &name).await.map_err(Error::Registry)?;
        if parts.config.media_type != PLUGIN_CONFIG || parts.layers.is_empty() {
            let name = name.familiar();
            return Err(Error::InvalidImage(format!("{name} is not a plugin")));
        }
        let config = repository.config(&parts.config).await;
        Ok(Self {
            repository,
            manifest,
            layers: parts.layers.iter().map(BlobInfo::from).collect(),
            config: config.map_err(Error::Registry)?,
        })
    }

    pub fn config(&self) -> &[u8] {
        &self.config
    }

    /// The digest of its manifest.
    pub fn digest(&self) -> &str {
        &self.manifest.digest
    }

    /// Fills an empty package.
    pub async fn pull(
        &self,
        package: &PluginPackage,
        report: Report<'_, PullStep>,
    ) -> Result<(), Error> {
        for layer in &self.layers {
            let path = package.layer(&layer.digest);
            let attempt = |session| download(session, layer, &path, report);
            let downloaded = self.repository.download(attempt).await;
            downloaded.map_err(Error::Registry)?;
            report(&layer.digest, PullStep::Downloaded);
            blocking(|| package.unpack(layer))?;
            report(&layer.digest, PullStep::Complete);
        }
        package.write(CONFIG, &self.config)?;
        package.write(MANIFEST, &self.manifest.bytes)
    }
}

/// The manifest for this machine.
async fn select(
    repository: &Repository,
    name: &ImageReference,
) -> Result<(Manifest, ImageManifest), PullFailure> {
    let mut manifest = repository.manifest(version(name)).await?;
    let mut search = Search::of("");
    loop {
        match &manifest.content {
            Content::Index(entries) => search.descend(entries),
            Content::Image(parts) => return Ok((manifest.clone(), (**parts).clone())),
        }
        let next = search.next().ok_or_else(|| search.failure())?;
        manifest = repository.manifest(&next.digest).await?;
    }
}

async fn download(
    session: &Session,
    layer: &BlobInfo,
    path: &Path,
    report: Report<'_, PullStep>,
) -> Result<(), Fault> {
    let failed = |error| store_failure(path, &error);
    let mut file = File::create(path).await.map_err(failed)?;
    let mut body = session.blob(layer, 0).await?;
    let (mut done_bytes, total_bytes) = (0, layer.size);
    // A longer layer fails the comparison below.
    while done_bytes <= total_bytes
        && let Some(chunk) = body.try_next().await?
    {
        file.write_all(&chunk).await.map_err(failed)?;
        let reports = done_bytes / REPORT_BYTES;
        done_bytes += chunk.len() as u64;
        if done_bytes / REPORT_BYTES > reports {
            let step = PullStep::Downloading {
                done_bytes,
                total_bytes,
            };
            report(&layer.digest, step);
        }
    }
    file.flush().await.map_err(failed)?;
    let (found, _) = blocking(|| digest_of(path)).map_err(failed)?;
    if found == layer.digest {
        return Ok(());
    }
    Err(Fault::from(PullFailure::DigestMismatch {
        what: "a layer",
        expected: layer.digest.clone(),
        found,
    }))
}

impl PluginPackage {
    /// Uploads what the registry lacks, and returns the manifest.
    pub async fn push(
        &self,
        request: &PullRequest,
        registries: &Registries,
        report: Report<'_, PushStep>,
    ) -> Result<BlobInfo, Error> {
        let name = ImageReference::parse(&request.image)?;
        let (manifest, config) = (self.read(MANIFEST)?, self.config()?);
        let push = async {
            let manifest = Manifest::parse(manifest)?;
            let Content::Image(parts) = &manifest.content else {
                return Err(PullFailure::NotFound);
            };
            let repository = Repository::to_push(registries, &name, request.auth.as_ref())?;
            for layer in &parts.layers {
                let layer = BlobInfo::from(layer);
                report(&layer.digest, PushStep::Preparing);
                let open = || read(self.layer(&layer.digest)).boxed();
                let step = match repository.upload(&layer, None, &open).await? {
                    Uploaded::Present | Uploaded::Mounted => PushStep::Present,
                    Uploaded::Sent => PushStep::Pushed,
                };
                report(&layer.digest, step);
            }
            let blob = BlobInfo::from(&parts.config);
            let open = || {
                let body: BlobStream = futures::stream::iter([Ok(config.clone().into())]).boxed();
                futures::future::ok(body).boxed()
            };
            repository.upload(&blob, None, &open).await?;
            repository.put_manifest(version(&name), &manifest).await?;
            Ok(manifest.info())
        };
        push.await.map_err(push_refusal)
    }
}

async fn read(path: PathBuf) -> Result<BlobStream, PullFailure> {
    let file = File::open(&path).await;
    let file = file.map_err(|error| store_failure(&path, &error))?;
    let chunks = ReaderStream::with_capacity(file, CHUNK_BYTES);
    let chunks = chunks.map_err(move |error| store_failure(&path, &error));
    Ok(chunks.boxed())
}

fn store_failure(path: &Path, error: &io::Error) -> PullFailure {
    PullFailure::Store(format!("{}: {error}", path.display()))
}
