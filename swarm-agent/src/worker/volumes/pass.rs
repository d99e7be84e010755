//! Pulls one pass of a volume through the leader, for a move or a standby copy.

use std::{
    io::{self, Read},
    time::Duration,
};

use anyhow::Context as _;
use futures::TryStreamExt as _;
use swarm_model::agent_call::{CallFailure, ReplyItem, VolumePass};
use tokio::{sync::mpsc, task::spawn_blocking};

use crate::worker::WorkerContext;

/// Chunks between the connection and the disk.
const QUEUE: usize = 8;

/// Whether a further pass would not shorten the last one.
pub(super) fn has_converged(passes: &[Duration]) -> bool {
    const MAX_PASSES: usize = 5;
    let [.., before, last] = *passes else {
        return false;
    };
    last <= Duration::from_secs(1) || last >= before.mul_f32(0.8) || passes.len() >= MAX_PASSES
}

/// Gives the stream to `receive` in a thread of its own, which has ended when this returns. The
/// pass loses its base with the first byte. The outer error is this node's own.
pub(super) async fn pull<T: Send + 'static>(
    host: &WorkerContext,
    pass: &mut VolumePass,
    cancelled: impl Future<Output = ()>,
    receive: impl FnOnce(&mut dyn Read) -> io::Result<T> + Send + 'static,
) -> anyhow::Result<Result<T, CallFailure>> {
    let (chunks, queue) = mpsc::channel(QUEUE);
    let receiver = spawn_blocking(move || {
        let mut input = Chunks::new(queue);
        (receive(&mut input), input.has_begun)
    });
    let fetched = tokio::select! {
        fetched = fetch(host, pass, chunks) => fetched,
        () = cancelled => Err(CallFailure::Error("the copy was cancelled".to_owned())),
    };
    let (received, has_begun) = receiver.await?;
    if has_begun {
        pass.base = 0;
    }
    match (received, fetched) {
        (Ok(received), _) => Ok(Ok(received)),
        (Err(_), Err(failure)) => Ok(Err(failure)),
        (Err(error), Ok(())) => Err(error).context("cannot write the copy"),
    }
}

/// Ends without a failure if the receiver has given up.
async fn fetch(
    host: &WorkerContext,
    pass: &VolumePass,
    chunks: mpsc::Sender<Vec<u8>>,
) -> Result<(), CallFailure> {
    host.leader.until_open().await;
    let leader = host.leader.connect();
    let leader = leader.map_err(|error| CallFailure::Error(error.message))?;
    let mut items = leader.fetch_volume(pass).await?;
    while let Some(item) = items.try_next().await? {
        if let ReplyItem::Data(chunk) = item
            && chunks.send(chunk).await.is_err()
        {
            break;
        }
    }
    Ok(())
}

/// The bytes of a pass, for a thread that blocks.
struct Chunks {
    queue: mpsc::Receiver<Vec<u8>>,
    current: io::Cursor<Vec<u8>>,
    has_begun: bool,
}

impl Chunks {
    fn new(queue: mpsc::Receiver<Vec<u8>>) -> Self {
        Self {
            queue,
            current: io::Cursor::default(),
            has_begun: false,
        }
    }
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.current.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            let Some(chunk) = self.queue.blocking_recv() else {
                return Ok(0);
            };
            (self.current, self.has_begun) = (io::Cursor::new(chunk), true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_go_on_while_they_get_shorter_and_at_most_five_times() {
        let cases: [(&[u64], bool); 6] = [
            (&[0], false),
            (&[60, 1], true),
            (&[60, 9], false),
            (&[60, 9, 8], true),
            (&[90, 60, 30, 9], false),
            (&[90, 60, 30, 9, 4], true),
        ];
        for (seconds, expected) in cases {
            let passes: Vec<_> = seconds.iter().copied().map(Duration::from_secs).collect();
            assert_eq!(has_converged(&passes), expected, "{seconds:?}");
        }
    }
}
