//! Collects frames into batches. The source is read by a thread of its own, so that progress
//! frames go out also while that waits for a disk.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use std::{mem, panic, thread};

use crate::frame::{Frame, Summary, length_of};

const BATCH_BYTES: usize = 256 * 1024;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Output<'a> {
    batch: Vec<u8>,
    batches: SyncSender<Vec<u8>>,
    done_bytes: &'a AtomicU64,
    has_failed: &'a AtomicBool,
}

impl Output<'_> {
    pub(super) fn put(&mut self, frame: Frame<'_>) -> io::Result<()> {
        frame.encode(&mut self.batch);
        if self.batch.len() >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Fails if the stream has.
    pub(super) fn report(&self, done_bytes: u64) -> io::Result<()> {
        self.done_bytes.store(done_bytes, Relaxed);
        if self.has_failed.load(Relaxed) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let batch = mem::take(&mut self.batch);
        let sent = self.batches.send(batch);
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn end(mut self, result: io::Result<Summary>) -> io::Result<Summary> {
        match &result {
            Ok(summary) => Frame::End(*summary).encode(&mut self.batch),
            Err(error) => Frame::Error(error.to_string().as_bytes()).encode(&mut self.batch),
        }
        let flushed = self.flush();
        result.and_then(|summary| flushed.map(|()| summary))
    }
}

/// Writes the frames of `scan` to `out`, and its result as the last frame.
pub(super) fn relay(
    out: &mut dyn Write,
    scan: impl FnOnce(&mut Output<'_>) -> io::Result<Summary> + Send,
) -> io::Result<Summary> {
    let (done_bytes, has_failed) = (&AtomicU64::new(0), &AtomicBool::new(false));
    let (batches, queue) = sync_channel(2);
    let mut output = Output {
        batch: Vec::new(),
        batches,
        done_bytes,
        has_failed,
    };
    thread::scope(|scope| {
        let scanner = thread::Builder::new().name("copier".to_owned());
        let scanner = scanner.spawn_scoped(scope, move || {
            let result = scan(&mut output);
            output.end(result)
        })?;
        let written = write_batches(&queue, done_bytes, out);
        has_failed.store(written.is_err(), Relaxed);
        drop(queue);
        let result = scanner.join().unwrap_or_else(|it| panic::resume_unwind(it));
        written.and(result)
    })
}

fn write_batches(
    queue: &Receiver<Vec<u8>>,
    done_bytes: &AtomicU64,
    out: &mut dyn Write,
) -> io::Result<()> {
    loop {
        let frames = match queue.recv_timeout(PROGRESS_INTERVAL) {
            Ok(frames) => frames,
            Err(RecvTimeoutError::Timeout) => Vec::new(),
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        };
        let mut batch = vec![0; 4];
        Frame::Progress(done_bytes.load(Relaxed)).encode(&mut batch);
        batch.extend_from_slice(&frames);
        let length = length_of(&batch[4..]);
        batch[..4].copy_from_slice(&length);
        out.write_all(&batch)?;
        out.flush()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_that_finds_nothing_still_writes_and_a_write_error_ends_it() {
        let mut two_frames = [0_u8; 26];
        let mut room = two_frames.as_mut_slice();
        let ended = relay(&mut room, |output| {
            loop {
                output.report(7)?;
                thread::yield_now();
            }
        });
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::WriteZero);
        assert_eq!(two_frames[13..18], [9, 0, 0, 0, 2]);
    }
}
