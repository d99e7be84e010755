//! Receives one pass: through the leader for a move or a standby copy, and from the node's own
//! volume for a backup.

use std::{
    io::{self, Read, Write},
    sync::Arc,
    time::Instant,
};

use bytes::Bytes;
use futures::TryStreamExt as _;
use swarm_agent_copier::{self as copier, Summary, Unsynced};
use swarm_agent_core::volumes::{
    keeper::{CopyError, Destination, FreezePurpose, Frozen, Passed},
    room,
};
use swarm_model::agent_call::{CallFailure, VolumePass};
use tokio::{sync::mpsc, task::spawn_blocking};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::{StreamReader, SyncIoBridge};
use tracing::info;

use super::{
    JobLink, Jobs, Progress,
    error::{JobError, storage_full},
    freeze::LivePass,
    header::Header,
};

/// Chunks between the connection and the disk.
const QUEUE: usize = 8;

/// A pass that has arrived whole.
struct Received {
    summary: Summary,
    unsynced: Unsynced,
    frozen: Option<Frozen>,
}

impl Jobs {
    /// No thread writes to the destination once this has returned.
    pub(super) async fn receive(
        self: &Arc<Self>,
        destination: Destination,
        pass: VolumePass,
        link: JobLink,
    ) -> Result<Passed, JobError> {
        let began = Instant::now();
        let received = if destination == Destination::BackupCopy {
            let jobs = Arc::clone(self);
            let pass = pass.clone();
            spawn_blocking(move || jobs.copy_locally(&pass, link)).await??
        } else {
            self.pull(destination, &pass, link).await?
        };

        let summary = received.summary;
        if destination == Destination::Incoming {
            let is_last = pass.is_last;
            let took = began.elapsed();
            info!(
                volume = pass.name,
                is_last,
                sent = summary.sent_bytes,
                ?took,
                "pass of a move"
            );
        }

        let key = (pass.name, destination);
        self.unsynced.lock().insert(key, received.unsynced);
        Ok(Passed {
            id: summary.id,
            bytes: summary.total_bytes,
            files: summary.files,
            frozen: received.frozen,
        })
    }

    async fn pull(
        self: &Arc<Self>,
        destination: Destination,
        pass: &VolumePass,
        link: JobLink,
    ) -> Result<Received, JobError> {
        let (chunks, queue) = mpsc::channel(QUEUE);
        let mut input = SyncIoBridge::new(StreamReader::new(ReceiverStream::new(queue)));
        let receiver = spawn_blocking({
            let jobs = Arc::clone(self);
            let pass = pass.clone();
            move || jobs.write_stream(destination, &pass, &mut input, link.progress)
        });

        let mut has_begun = false;
        let fetched = tokio::select! {
            fetched = self.fetch(pass, chunks, &mut has_begun) => {
                fetched.map_err(|failure| failure.to_string())
            }
            () = link.cancelled.cancelled() => Err(CopyError::Cancelled.to_string()),
        };

        match (receiver.await?, fetched) {
            (Ok(received), _) => Ok(received),
            (Err(_), Err(reason)) => Err(CopyError::Source { reason, has_begun }.into()),
            (Err(error), Ok(())) => {
                let text = format!("cannot write the copy: {error}");
                Err(JobError::of_io(&error, text))
            }
        }
    }

    /// Ends without a failure if the receiver has given up.
    async fn fetch(
        &self,
        pass: &VolumePass,
        chunks: mpsc::Sender<io::Result<Bytes>>,
        has_begun: &mut bool,
    ) -> Result<(), CallFailure> {
        let mut stream = self.leader.fetch(pass).await?;
        while let Some(chunk) = stream.try_next().await? {
            *has_begun = true;
            if chunks.send(Ok(chunk.into())).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    fn write_stream(
        &self,
        destination: Destination,
        pass: &VolumePass,
        input: &mut dyn Read,
        mut progress: Progress,
    ) -> io::Result<Received> {
        let directories = self.directories(&pass.name, destination);
        let directories = directories.map_err(io::Error::other)?;
        let is_of_cycle = destination != Destination::Incoming;

        let mut frozen = None;
        if is_of_cycle {
            let header = Header::read(input)?;
            let present = copier::allocated_bytes(&directories.scratch);
            let disk = self.disk.usage().map_err(io::Error::other)?;
            room::for_standby(header.bytes, present, disk).map_err(storage_full)?;
            frozen = pass.is_last.then(|| header.into_frozen());
        }

        let mut advance = |bytes| {
            if is_of_cycle {
                return self.check_standby_reserve();
            }
            progress.note(bytes);
            Ok(())
        };
        let (summary, unsynced) = copier::receive_unsynced(&directories.data, input, &mut advance)?;
        Ok(Received {
            summary,
            unsynced,
            frozen,
        })
    }

    /// Runs both ends of a backup's pass. Blocks.
    fn copy_locally(&self, pass: &VolumePass, mut link: JobLink) -> Result<Received, JobError> {
        let name = &pass.name;
        let directories = self.directories(name, Destination::BackupCopy)?;
        let mut advance = |bytes| {
            link.progress.note(bytes);
            if link.cancelled.is_cancelled() {
                return Err(io::Error::other(CopyError::Cancelled));
            }
            let disk = self.disk.usage().map_err(io::Error::other)?;
            room::for_backup(0, disk).map_err(storage_full)
        };

        if pass.is_last {
            let held = self.held.take_frozen(FreezePurpose::Backup, name)?;
            let send = |out: &mut dyn Write| held.snapshot.send(out);
            let ((), summary, unsynced) = copier::copy_with(send, &directories.data, &mut advance)?;
            let freeze = held.facts.length;
            info!(
                volume = name,
                ?freeze,
                "the local copy of a backup is renewed"
            );
            return Ok(Received {
                summary,
                unsynced,
                frozen: Some(held.facts),
            });
        }

        let volume = self.volume(name)?;
        let send =
            |out: &mut dyn Write| LivePass::send(volume, directories.scratch, pass.base, out);
        let (live, summary, unsynced) = copier::copy_with(send, &directories.data, &mut advance)?;
        self.held.hold_live(FreezePurpose::Backup, live);
        Ok(Received {
            summary,
            unsynced,
            frozen: None,
        })
    }
}
