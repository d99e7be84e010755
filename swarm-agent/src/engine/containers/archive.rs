//! Files in containers of this host, for `docker cp`, `export` and `diff`.

use std::{io, os::unix::fs::MetadataExt as _, path::Path, time::UNIX_EPOCH};

use bytes::Bytes;
use futures::StreamExt as _;
use swarm_agent_engine_api::{FileStream, HostError};
use swarm_agent_executor::{ChangeKind, ContainerFiles, Executor, FileStat, UnpackOptions};
use swarm_api::{
    HttpError,
    container::{
        Container,
        archive::{self, CopyOptions, PathChange, PathStat},
    },
};
use swarm_model::time::Timestamp;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{container_error, container_id};

async fn open(executor: &dyn Executor, container: &Container) -> Result<ContainerFiles, HostError> {
    let files = executor.files(&container_id(&container.id)?).await;
    files.map_err(container_error)
}

pub(super) async fn stat(
    executor: &dyn Executor,
    container: &Container,
    path: &str,
) -> Result<PathStat, HostError> {
    stat_in(&open(executor, container).await?, container, path).await
}

async fn stat_in(
    files: &ContainerFiles,
    container: &Container,
    path: &str,
) -> Result<PathStat, HostError> {
    let stat = files.stat(path).await;
    let FileStat { metadata, target } = stat.map_err(|error| failure(&error, container, path))?;
    let changed = metadata.modified().unwrap_or(UNIX_EPOCH);
    let since_epoch = changed.duration_since(UNIX_EPOCH).unwrap_or_default();
    let target = target.map_or_else(String::new, |target| target.display().to_string());
    let changed_at = Timestamp::default() + since_epoch;
    Ok(PathStat::new(
        path,
        metadata.len(),
        metadata.mode(),
        changed_at,
        target,
    ))
}

pub(super) async fn read(
    executor: &dyn Executor,
    container: &Container,
    path: &str,
) -> Result<(PathStat, FileStream), HostError> {
    let files = open(executor, container).await?;
    let stat = stat_in(&files, container, path).await?;
    // An archive has no absolute names.
    let name = stat.name.trim_start_matches('/');
    let name = if name.is_empty() { "." } else { name };
    let archive = ReceiverStream::new(files.read(path, name));
    Ok((stat, archive.boxed()))
}

pub(super) async fn export(
    executor: &dyn Executor,
    container: &Container,
) -> Result<FileStream, HostError> {
    let files = open(executor, container).await?;
    Ok(ReceiverStream::new(files.export()).boxed())
}

pub(super) async fn write(
    executor: &dyn Executor,
    container: &Container,
    directory: &str,
    archive: mpsc::Receiver<Bytes>,
    options: CopyOptions,
) -> Result<(), HostError> {
    let options = UnpackOptions {
        as_container_user: options.copy_uid_gid,
        keep_directories: options.no_overwrite_dir_non_dir,
    };
    let files = open(executor, container).await?;
    let written = files.write(directory, archive, options).await;
    written.map_err(|error| failure(&error, container, directory))
}

pub(super) async fn changes(
    executor: &dyn Executor,
    container: &Container,
) -> Result<Vec<PathChange>, HostError> {
    let changes = executor.changes(&container_id(&container.id)?).await;
    let shown = changes
        .map_err(container_error)?
        .into_iter()
        .map(|change| PathChange {
            path: change.path.display().to_string(),
            kind: match change.kind {
                ChangeKind::Modified => 0,
                ChangeKind::Added => 1,
                ChangeKind::Deleted => 2,
            },
        });
    Ok(shown.collect())
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "Docker has no texts for other errors"
)]
fn failure(error: &io::Error, container: &Container, path: &str) -> HostError {
    match error.kind() {
        io::ErrorKind::NotFound => archive::no_such_path(path, container).into(),
        io::ErrorKind::NotADirectory => {
            HttpError::invalid("extraction point is not a directory").into()
        }
        io::ErrorKind::InvalidInput => HttpError::invalid(error.to_string()).into(),
        io::ErrorKind::ReadOnlyFilesystem => {
            let mut read_only = container.mounts.iter().filter(|mount| !mount.rw);
            let path = Path::new("/").join(path);
            let text = if read_only.any(|mount| path.starts_with(&mount.destination)) {
                "mounted volume is marked read-only"
            } else {
                "container rootfs is marked read-only"
            };
            HttpError::new(403, text).into()
        }
        _ => crate::cluster::membership::failed(path, error),
    }
}
