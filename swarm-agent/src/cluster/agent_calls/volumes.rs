//! This node's volumes for a manager's list, and this node as the source of a move.

use std::{
    collections::BTreeMap,
    io::{self, BufWriter, Write},
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use swarm_agent_executor::{Executor, VolumeDisk, copier};
use swarm_api::volume::ANONYMOUS;
use swarm_model::agent_call::{ReplyItem, VolumeCopy, VolumePass};
use swarm_proto::client::ReplySender;
use tokio::{
    sync::mpsc,
    task::spawn_blocking,
    time::{Instant, sleep_until},
};

/// Most bytes in one message. The leader holds a few messages of each transfer.
const CHUNK_BYTES: usize = 64 * 1024;
/// Every byte crosses the leader, which has other work. A move's last pass is not limited.
const MAX_BYTES_PER_SECOND: u64 = 128 << 20;

/// The named volumes, or only one of them without its size, and then its standby copy.
pub(super) async fn list(
    executor: &dyn Executor,
    disk: VolumeDisk,
    name: Option<String>,
) -> anyhow::Result<Vec<ReplyItem>> {
    let mut volumes = executor.volumes().await?;
    volumes.retain(|volume| match &name {
        Some(name) => volume.name == *name,
        None => !volume.labels.contains_key(ANONYMOUS),
    });
    if let Some(name) = name.as_ref().filter(|_| volumes.is_empty()) {
        volumes.extend(executor.plugin_volumes().and_then(|it| it.recorded(name)));
    }
    let valid = name
        .as_deref()
        .filter(|it| swarm_model::volumes::is_name(it));
    let standby = valid.map(|it| disk.good_copy(it)).transpose()?.flatten();
    let items = volumes.into_iter().map(move |volume| {
        let has_options = !volume.driver.makes_directory(&volume.options);
        let is_measured = name.is_none() && !has_options;
        let bytes = is_measured.then(|| copier::allocated_bytes(&volume.mountpoint));
        Ok(ReplyItem::Volume(VolumeCopy {
            is_sealed: disk.stamp(&volume.name)?.is_some_and(|it| it.sealed != 0),
            name: volume.name,
            bytes: bytes.unwrap_or_default(),
            has_options,
        }))
    });
    spawn_blocking(|| {
        items
            .chain(standby.map(ReplyItem::Standby).map(Ok))
            .collect()
    })
    .await?
}

/// Sends the passes of volumes.
#[derive(Debug, Default)]
pub(super) struct Source {
    /// One pass of a volume at a time writes its index. That of a call that has ended may still run.
    turns: Mutex<BTreeMap<String, Weak<Mutex<()>>>>,
    /// The last pass of each moving volume that this agent has sent. The index of another one may
    /// have been through a power cut.
    sent: Mutex<BTreeMap<String, u64>>,
}

/// Replies with what `send` writes in a thread of its own.
pub(super) async fn relay(
    send: impl FnOnce(&mut dyn Write) -> anyhow::Result<()> + Send + 'static,
    is_limited: bool,
    reply: &ReplySender,
) -> anyhow::Result<()> {
    let (chunks, mut queue) = mpsc::channel(2);
    let mut out = BufWriter::with_capacity(CHUNK_BYTES, Chunks(chunks));
    let sender = spawn_blocking(move || send(&mut out).and_then(|()| Ok(out.flush()?)));
    let mut due = Instant::now();
    while let Some(chunk) = queue.recv().await {
        let nanos = chunk.len() as u64 * 1_000_000_000 / MAX_BYTES_PER_SECOND;
        // Timers tick in milliseconds, so a short burst is allowed.
        let earliest = Instant::now() - Duration::from_millis(50);
        due = due.max(earliest) + Duration::from_nanos(nanos);
        if is_limited && due > Instant::now() {
            sleep_until(due).await;
        }
        reply.send(&[ReplyItem::Data(chunk)]).await?;
    }
    sender.await?
}

impl Source {
    pub(super) fn send(
        &self,
        disk: &VolumeDisk,
        pass: &VolumePass,
        out: &mut dyn Write,
    ) -> anyhow::Result<()> {
        let name = &pass.name;
        let turn = self.turn(name);
        let _turn = turn.lock().unwrap_or_else(PoisonError::into_inner);
        let stamp = disk.stamp(name)?.filter(|stamp| stamp.id == pass.id);
        let found = stamp.zip(disk.volume(name)?);
        let (stamp, volume) = found.context("the source does not have the data")?;
        ensure!(
            !pass.is_last || stamp.sealed == pass.epoch,
            "the source is not sealed"
        );
        let sent = || self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        let base = sent().remove(name).filter(|id| *id == pass.base);
        let (is_last, index) = (pass.is_last, disk.index(name)?);
        let summary = copier::send(
            &volume.mountpoint,
            &index,
            copier::Pass { base, is_last },
            out,
        )?;
        sent().extend((!is_last).then(|| (name.clone(), summary.id)));
        Ok(())
    }

    fn turn(&self, name: &str) -> Arc<Mutex<()>> {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        turns.retain(|_, turn| turn.strong_count() > 0);
        let entry = turns.entry(name.to_owned()).or_default();
        let turn = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&turn);
        turn
    }
}

/// Passes bytes from a thread that blocks to the call.
struct Chunks(mpsc::Sender<Vec<u8>>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = bytes.get(..CHUNK_BYTES).unwrap_or(bytes);
        let sent = self.0.blocking_send(chunk.to_vec());
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
