//! The buffer of `mode=non-blocking` between the container's pipes and a slow disk or server. When
//! it is full, new lines are dropped, and the log says how many.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Sender};
use std::thread::{self, JoinHandle};

use swarm_executor_base::Timestamp;
use swarm_executor_base::sys::time;

use super::LogSource;
use super::losses::LossCounter;
use super::shim::Output;

enum Item {
    Line(LogSource, Timestamp, Vec<u8>),
    Dropped(u64),
}

/// Passes lines on to an output in a thread of its own.
pub(super) struct Queue<O> {
    sender: Sender<Item>,
    waiting_bytes: Arc<AtomicU64>,
    max_bytes: u64,
    dropped_lines: u64,
    losses: LossCounter,
    writer: JoinHandle<O>,
}

impl<O: Output + Send + 'static> Queue<O> {
    pub(super) fn new(mut output: O, max_bytes: u64, losses: LossCounter) -> std::io::Result<Self> {
        /// Lines between two flushes while the queue does not run empty.
        const BATCH: usize = 1024;
        let (sender, receiver) = mpsc::channel();
        let waiting_bytes = Arc::new(AtomicU64::new(0));
        let waiting = Arc::clone(&waiting_bytes);
        let writer = thread::Builder::new().spawn(move || {
            while let Ok(first) = receiver.recv() {
                for item in [first].into_iter().chain(receiver.try_iter().take(BATCH)) {
                    write(item, &mut output, &waiting);
                }
                output.flush(time::now());
            }
            output
        })?;
        Ok(Self {
            sender,
            waiting_bytes,
            max_bytes,
            dropped_lines: 0,
            losses,
            writer,
        })
    }

    /// Waits until everything is written, and returns the output.
    pub(super) fn finish(mut self) -> Option<O> {
        self.report_dropped();
        drop(self.sender);
        self.writer.join().ok()
    }

    fn report_dropped(&mut self) {
        if self.dropped_lines > 0 {
            let lines = std::mem::take(&mut self.dropped_lines);
            drop(self.sender.send(Item::Dropped(lines)));
        }
    }
}

fn write(item: Item, output: &mut impl Output, waiting_bytes: &AtomicU64) {
    match item {
        Item::Line(source, time, text) => {
            output.push(source, time, &text);
            waiting_bytes.fetch_sub(text.len() as u64, Ordering::Relaxed);
        }
        Item::Dropped(lines) => {
            let text = format!("{lines} log lines dropped: max-buffer-size was reached\n");
            output.push(LogSource::Stderr, time::now(), text.as_bytes());
        }
    }
}

impl<O: Output + Send + 'static> Output for Queue<O> {
    fn push(&mut self, source: LogSource, time: Timestamp, text: &[u8]) {
        let (waiting, length) = (
            self.waiting_bytes.load(Ordering::Relaxed),
            text.len() as u64,
        );
        // Once full, the queue drains by half, or every other line would be a report. An empty one
        // takes a line of any length.
        let limit = self.max_bytes / if self.dropped_lines > 0 { 2 } else { 1 };
        if waiting > 0 && waiting + length > limit {
            self.dropped_lines += 1;
            self.losses.add(1);
            return;
        }
        self.report_dropped();
        self.waiting_bytes.fetch_add(length, Ordering::Relaxed);
        drop(self.sender.send(Item::Line(source, time, text.to_vec())));
    }

    /// The thread flushes by itself.
    fn flush(&mut self, _now: Timestamp) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes a line only when the test does.
    struct Stalled(mpsc::SyncSender<String>);

    impl Output for Stalled {
        fn push(&mut self, _source: LogSource, _time: Timestamp, text: &[u8]) {
            self.0.send(String::from_utf8_lossy(text).into()).unwrap();
        }

        fn flush(&mut self, _now: Timestamp) {}
    }

    #[test]
    fn a_stalled_output_costs_lines_and_blocks_nothing() {
        let (sender, written) = mpsc::sync_channel(0);
        let mut queue = Queue::new(Stalled(sender), 6, LossCounter::default()).unwrap();
        for number in 0..100 {
            queue.push(
                LogSource::Stdout,
                Timestamp(1),
                format!("{number}\n").as_bytes(),
            );
        }
        let reader = thread::spawn(move || written.iter().collect::<String>());
        drop(queue.finish());
        let expected = "0\n1\n2\n97 log lines dropped: max-buffer-size was reached\n";
        assert_eq!(reader.join().unwrap(), expected);
    }
}
