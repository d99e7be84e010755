//! The buffer between a container and its collector, and the thread that empties it. The container
//! never waits: when the buffer is full, new lines are only in the node's files.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use swarm_executor_base::sys::random::random;
use swarm_executor_base::{Timestamp, sys::time};

use super::protocol::{Failure, Line, Part, Policy, Protocol};
use crate::LogSource;

/// The buffer's size, unless `max-buffer-size` is larger.
const BUFFER_BYTES: u64 = 16 << 20;
/// The limits of CloudWatch's `PutLogEvents`, which suit the other collectors too.
const BATCH_BYTES: usize = 1 << 20;
const BYTES_PER_EVENT: usize = 26;
const BATCH_SPAN: Duration = Duration::from_hours(23);
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
/// When the container has ended, the wait for each batch, and for all of them. containerd kills a
/// log shim after 12 seconds.
const END_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(8));
/// The shortest time between two warnings of a kind.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// Writes a line to the container's log on the node.
pub(crate) type Warn = Box<dyn Fn(&str) + Send + Sync>;

struct Shared {
    /// The collector's description.
    name: String,
    warn: Warn,
    /// What is in the buffer.
    bytes: AtomicU64,
    lines: AtomicU64,
}

impl Shared {
    /// `last` is the time of the last warning of this kind.
    fn warn_seldom(&self, last: &mut Option<Instant>, reason: &str) {
        if last.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *last = Some(Instant::now());
            (self.warn)(&format!("log lines do not reach {}: {reason}", self.name));
        }
    }

    fn warn_of_last_lines(&self) {
        (self.warn)(&format!("the last log lines did not reach {}", self.name));
    }
}

/// The memory that a line takes in the buffer.
fn footprint(line: &Line) -> u64 {
    (size_of::<Line>() + line.text.len()) as u64
}

/// The container's end of the buffer. Dropping it waits for the last lines, within
/// [`END_TIMEOUTS`].
pub(crate) struct Delivery {
    shared: Arc<Shared>,
    /// The buffer, and a channel that is only ever closed, to end the worker's pause.
    senders: Option<(Sender<Line>, Sender<()>)>,
    /// Has a message for a delivered batch, and is closed when the worker has ended.
    progress: Receiver<()>,
    max_bytes: u64,
    max_lines: u64,
    /// The previous piece of an unfinished line, for stdout and stderr.
    unfinished: [Option<(Timestamp, Part)>; 2],
    dropped_lines: u64,
    warned: Option<Instant>,
}

impl Delivery {
    pub(super) fn start(
        protocol: Box<dyn Protocol>,
        name: String,
        buffer_bytes: Option<u64>,
        warn: Warn,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            name,
            warn,
            bytes: AtomicU64::new(0),
            lines: AtomicU64::new(0),
        });
        let ((buffer, lines), (runs, running)) = (mpsc::channel(), mpsc::channel());
        let (delivered, progress) = mpsc::sync_channel(1);
        let policy = protocol.policy();
        let worker = Worker {
            protocol,
            policy,
            shared: Arc::clone(&shared),
            lines,
            running,
            ready: VecDeque::new(),
            holds_lines: false,
            warned: None,
            delivered,
        };
        thread::Builder::new().spawn(move || worker.run())?;
        Ok(Self {
            shared,
            senders: Some((buffer, runs)),
            progress,
            max_bytes: buffer_bytes.unwrap_or(0).max(BUFFER_BYTES),
            max_lines: policy.buffer_lines.unwrap_or(u64::MAX),
            unfinished: [None; 2],
            dropped_lines: 0,
            warned: None,
        })
    }

    /// Never blocks. A text without a final newline is a piece of a longer line.
    pub(crate) fn push(&mut self, source: LogSource, time: Timestamp, text: &[u8]) {
        let line = self.line(source, time, text);
        let Shared { bytes, lines, .. } = &*self.shared;
        if bytes.load(Ordering::Relaxed) >= self.max_bytes
            || lines.load(Ordering::Relaxed) >= self.max_lines
        {
            self.dropped_lines += 1;
            let reason = "the buffer is full";
            self.shared.warn_seldom(&mut self.warned, reason);
        } else if let Some((buffer, _)) = &self.senders {
            bytes.fetch_add(footprint(&line), Ordering::Relaxed);
            lines.fetch_add(1, Ordering::Relaxed);
            drop(buffer.send(line));
        }
    }

    /// As in Docker, all pieces of a line have the time of the first.
    fn line(&mut self, source: LogSource, time: Timestamp, text: &[u8]) -> Line {
        let whole = text.strip_suffix(b"\n");
        let is_last = whole.is_some();
        let unfinished = &mut self.unfinished[usize::from(source == LogSource::Stderr)];
        let piece = match unfinished.take() {
            None if is_last => None,
            None => Some((time, random().unwrap_or_default(), 1)),
            Some((time, before)) => Some((time, before.id, before.ordinal.saturating_add(1))),
        };
        let piece = piece.map(|(time, id, ordinal)| {
            (
                time,
                Part {
                    id,
                    ordinal,
                    is_last,
                },
            )
        });
        *unfinished = piece.filter(|_| !is_last);
        Line {
            source,
            time: piece.map_or(time, |(first, _)| first),
            text: String::from_utf8_lossy(whole.unwrap_or(text)).into_owned(),
            part: piece.map(|(_, part)| part),
        }
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.senders = None;
        let (each, all) = END_TIMEOUTS;
        let begin = Instant::now();
        loop {
            let timeout = each.min(all.saturating_sub(begin.elapsed()));
            match self.progress.recv_timeout(timeout) {
                Ok(()) if !timeout.is_zero() => {}
                Ok(()) | Err(RecvTimeoutError::Timeout) => break self.shared.warn_of_last_lines(),
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        if self.dropped_lines > 0 {
            let (lines, name) = (self.dropped_lines, &self.shared.name);
            let text = format!("{lines} log lines were not sent to {name}: the buffer was full");
            (self.shared.warn)(&text);
        }
    }
}

struct Worker {
    protocol: Box<dyn Protocol>,
    policy: Policy,
    shared: Arc<Shared>,
    lines: Receiver<Line>,
    running: Receiver<()>,
    ready: VecDeque<Line>,
    /// Whether the protocol holds lines back.
    holds_lines: bool,
    warned: Option<Instant>,
    /// Dropped last, when the connection is closed.
    delivered: SyncSender<()>,
}

impl Worker {
    fn run(mut self) {
        self.protocol.begin();
        loop {
            let has_ended = self.collect() == Some(RecvTimeoutError::Disconnected);
            while !self.ready.is_empty() {
                let length = batch_length(&self.ready, self.policy.batch_lines);
                let batch: Vec<Line> = self.ready.drain(..length).collect();
                if !self.deliver(&batch) {
                    return self.shared.warn_of_last_lines();
                }
            }
            if has_ended {
                return;
            }
        }
    }

    /// Takes lines from the buffer. Returns `None` for a full batch, and else why no more came.
    fn collect(&mut self) -> Option<RecvTimeoutError> {
        let Policy {
            linger,
            batch_lines,
            ..
        } = self.policy;
        let mut begin = self.holds_lines.then(Instant::now);
        let mut bytes = 0;
        let mut end = None;
        while end.is_none() && self.ready.len() < batch_lines && bytes < BATCH_BYTES {
            let next = match begin {
                Some(at) => self.lines.recv_timeout(linger.saturating_sub(at.elapsed())),
                None => self.lines.recv().map_err(RecvTimeoutError::from),
            };
            begin.get_or_insert_with(Instant::now);
            match next {
                Ok(line) => {
                    bytes += line.text.len() + BYTES_PER_EVENT;
                    let shared = &self.shared;
                    shared.bytes.fetch_sub(footprint(&line), Ordering::Relaxed);
                    shared.lines.fetch_sub(1, Ordering::Relaxed);
                    self.protocol.admit(line, &mut self.ready);
                }
                Err(reason) => end = Some(reason),
            }
        }
        let linger = u64::try_from(linger.as_nanos()).unwrap_or(u64::MAX);
        let before = match end {
            None => 0,
            Some(RecvTimeoutError::Timeout) => time::now().0.saturating_sub(linger),
            Some(RecvTimeoutError::Disconnected) => u64::MAX,
        };
        self.holds_lines = self.protocol.release(Timestamp(before), &mut self.ready);
        end
    }

    /// Returns `false` if the collector has failed after the container's end.
    fn deliver(&mut self, batch: &[Line]) -> bool {
        let (mut pause, longest) = self.policy.pauses;
        let mut retries = self.policy.max_retries;
        let mut is_last_attempt = false;
        while let Err(failure) = self.protocol.send(batch) {
            let reason = failure.to_string();
            self.shared.warn_seldom(&mut self.warned, &reason);
            if matches!(failure, Failure::Final(_)) || retries == Some(0) {
                return true;
            }
            if is_last_attempt {
                return false;
            }
            let waited = self.running.recv_timeout(pause.max(SHORTEST_PAUSE));
            is_last_attempt = waited == Err(RecvTimeoutError::Disconnected);
            retries = retries.map(|count| count - 1);
            pause = pause.saturating_add(pause / 2).min(longest.max(pause));
        }
        // A full channel already has the news.
        self.delivered.try_send(()).unwrap_or_default();
        true
    }
}

/// How many of the lines fit into one request; at least one.
fn batch_length(lines: &VecDeque<Line>, max_lines: usize) -> usize {
    let first = lines.front().map(|line| line.time).unwrap_or_default();
    let mut bytes = 0;
    let fitting = lines.iter().take(max_lines).take_while(|line| {
        bytes += line.text.len() + BYTES_PER_EVENT;
        bytes <= BATCH_BYTES && line.time.since(first).max(first.since(line.time)) < BATCH_SPAN
    });
    fitting.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEADLINE: Duration = Duration::from_mins(1);

    /// Hands each batch to the test, and returns the test's verdict.
    struct Scripted(Policy, Sender<Vec<Line>>, Receiver<Result<(), Failure>>);

    impl Protocol for Scripted {
        fn policy(&self) -> Policy {
            self.0
        }

        fn send(&mut self, lines: &[Line]) -> Result<(), Failure> {
            drop(self.1.send(lines.to_vec()));
            self.2.recv().unwrap_or(Ok(()))
        }
    }

    struct Bench {
        delivery: Delivery,
        batches: Receiver<Vec<Line>>,
        verdicts: Sender<Result<(), Failure>>,
        warnings: Receiver<String>,
    }

    impl Bench {
        fn new(policy: Policy) -> Self {
            let ((sent, batches), (verdicts, read)) = (mpsc::channel(), mpsc::channel());
            let (warn, warnings) = mpsc::channel();
            let warn: Warn = Box::new(move |text| drop(warn.send(text.to_owned())));
            let protocol = Box::new(Scripted(policy, sent, read));
            Self {
                delivery: Delivery::start(protocol, "X".into(), None, warn).unwrap(),
                batches,
                verdicts,
                warnings,
            }
        }

        fn push(&mut self, text: &str) {
            let (delivery, source) = (&mut self.delivery, LogSource::Stdout);
            delivery.push(source, Timestamp(1), text.as_bytes());
        }

        fn next(&self) -> String {
            let batch = self.batches.recv_timeout(DEADLINE).unwrap();
            batch.iter().map(|line| line.text.as_str()).collect()
        }
    }

    #[test]
    fn a_collector_that_hangs_costs_lines_and_blocks_neither_the_container_nor_its_end() {
        let mut bench = Bench::new(Policy {
            buffer_lines: Some(2),
            ..Policy::default()
        });
        bench.push("a\n");
        assert_eq!(bench.next(), "a");
        (0..10).for_each(|_| bench.push("b\n"));
        drop(bench.delivery);
        let expected = [
            "log lines do not reach X: the buffer is full",
            "the last log lines did not reach X",
            "8 log lines were not sent to X: the buffer was full",
        ];
        assert_eq!(bench.warnings.try_iter().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_batch_is_sent_again_until_it_is_taken_rejected_or_out_of_retries() {
        let mut bench = Bench::new(Policy {
            pauses: (Duration::ZERO, Duration::ZERO),
            max_retries: Some(1),
            ..Policy::default()
        });
        let down = || Err(Failure::Temporary("down".into()));
        for (text, verdicts) in [
            ("taken", vec![down(), Ok(())]),
            ("rejected", vec![Err(Failure::Final("bad".into()))]),
            ("given up", vec![down(), down()]),
            ("next", vec![Ok(())]),
        ] {
            bench.push(&format!("{text}\n"));
            for verdict in verdicts {
                assert_eq!(bench.next(), text);
                bench.verdicts.send(verdict).unwrap();
            }
        }
        let warnings: Vec<String> = bench.warnings.try_iter().collect();
        assert_eq!(warnings, ["log lines do not reach X: down"]);
    }

    #[test]
    fn batches_keep_to_the_limits_of_cloudwatch() {
        let line = |bytes, hours: u64| Line {
            source: LogSource::Stdout,
            time: Timestamp(hours * 3_600_000_000_000),
            text: "x".repeat(bytes),
            part: None,
        };
        let half = BATCH_BYTES / 2 - BYTES_PER_EVENT;
        for (lines, expected) in [
            (vec![line(1, 0); 4], 3),
            (vec![line(half, 0), line(half, 0), line(0, 0)], 2),
            (vec![line(1, 0), line(1, 22), line(1, 25)], 2),
        ] {
            assert_eq!(batch_length(&lines.into(), 3), expected);
        }
    }
}
