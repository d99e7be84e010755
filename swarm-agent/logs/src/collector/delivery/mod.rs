//! The buffer between a container and its collector, and the thread that empties it. When the buffer
//! is full, the container waits for a healthy collector. For one that fails or stalls it waits only
//! with an explicit `mode=blocking`; otherwise new lines are only in the node's files.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use parking_lot::{Condvar, Mutex, MutexGuard};
use swarm_executor_base::sys::random::random;
use swarm_executor_base::{Timestamp, sys::time};

use super::protocol::{Failure, Line, Part, Policy, Protocol};
use crate::{LogSource, losses::LossCounter};

/// The buffer's size, unless `max-buffer-size` is larger.
const BUFFER_BYTES: u64 = 16 << 20;
/// The limits of CloudWatch's `PutLogEvents`, which suit the other collectors too.
const BATCH_BYTES: usize = 1 << 20;
const BYTES_PER_EVENT: usize = 26;
const BATCH_SPAN: Duration = Duration::from_hours(23);
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
/// A collector that takes longer for a batch is not healthy.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the container's exit waits for a healthy collector. The rest is delivered afterwards.
const EXIT_WAIT: Duration = Duration::from_secs(8);
/// The longest pause between two attempts after the container's exit.
const EXIT_PAUSE: Duration = Duration::from_secs(1);
/// The shortest time between two warnings of a kind.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// Writes a line to the container's log on the node.
pub(crate) type Warn = Box<dyn Fn(&str) + Send + Sync>;

/// What the option `mode` asks of the buffer.
#[derive(Debug, Default)]
pub(crate) struct Buffering {
    /// `max-buffer-size`, with `mode=non-blocking`.
    pub(crate) non_blocking_bytes: Option<u64>,
    /// With an explicit `mode=blocking`.
    pub(crate) blocks: bool,
    pub(crate) losses: LossCounter,
    /// The read ends of the container's output, once they are open.
    pub(crate) pipes: Arc<OnceLock<Vec<File>>>,
}

impl Buffering {
    /// Whether the container has exited, and only the rest in its pipes is to come.
    fn has_hung_up(&self) -> bool {
        let has_no_writer = |pipe: &File| {
            let mut polled = [PollFd::new(pipe.as_fd(), PollFlags::empty())];
            poll(&mut polled, PollTimeout::ZERO) == Ok(1)
        };
        self.pipes
            .get()
            .is_some_and(|pipes| pipes.iter().all(has_no_writer))
    }
}

struct Shared {
    /// The collector's description.
    name: String,
    warn: Warn,
    losses: LossCounter,
    state: Mutex<State>,
    /// Follows a batch, the container's exit and the worker's end.
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// What is in the buffer.
    bytes: u64,
    lines: u64,
    /// The lines that the worker has taken from the buffer for the next batches.
    taken: u64,
    /// The first attempt at the present batch.
    sending_since: Option<Instant>,
    has_exited: bool,
    is_done: bool,
}

impl State {
    /// How long the present batch has taken.
    fn delay(&self) -> Duration {
        self.sending_since.map_or(Duration::ZERO, |at| at.elapsed())
    }

    fn is_healthy(&self) -> bool {
        self.delay() < STALL_TIMEOUT
    }
}

impl Shared {
    /// `last` is the time of the last warning of this kind.
    fn warn_seldom(&self, last: &mut Option<Instant>, reason: &str) {
        if last.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *last = Some(Instant::now());
            (self.warn)(&format!("log lines do not reach {}: {reason}", self.name));
        }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.changed.notify_all();
    }

    /// Waits while `goes_on`, which may depend on the time, and the worker lives.
    fn wait_while(&self, goes_on: impl Fn(&State) -> bool) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        while !state.is_done && goes_on(&state) {
            self.changed.wait_for(&mut state, SHORTEST_PAUSE);
        }
        state
    }
}

/// The memory that a line takes in the buffer.
fn footprint(line: &Line) -> u64 {
    (size_of::<Line>() + line.text.len()) as u64
}

/// The container's end of the buffer. Dropping it waits for the backlog, until a batch has taken
/// longer than the protocol's [`Policy::exit_timeout`].
pub(crate) struct Delivery {
    shared: Arc<Shared>,
    buffer: Option<Sender<Line>>,
    buffering: Buffering,
    policy: Policy,
    /// The previous piece of an unfinished line, for stdout and stderr.
    unfinished: [Option<(Timestamp, Part)>; 2],
    dropped_lines: u64,
    exited_at: Option<Instant>,
    warned: Option<Instant>,
}

impl Delivery {
    pub(super) fn start(
        protocol: Box<dyn Protocol>,
        name: String,
        buffering: Buffering,
        warn: Warn,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            name,
            warn,
            losses: buffering.losses.clone(),
            state: Mutex::default(),
            changed: Condvar::new(),
        });
        let ((buffer, lines), policy) = (mpsc::channel(), protocol.policy());
        let worker = Worker {
            protocol,
            policy,
            shared: Arc::clone(&shared),
            lines,
            ready: VecDeque::new(),
            holds_lines: false,
            warned: None,
        };
        let (thread, ended) = (thread::Builder::new(), Done(Arc::clone(&shared)));
        thread.spawn(move || {
            let _ended = ended;
            worker.run();
        })?;
        Ok(Self {
            shared,
            buffer: Some(buffer),
            buffering,
            policy,
            unfinished: [None; 2],
            dropped_lines: 0,
            exited_at: None,
            warned: None,
        })
    }

    /// A text without a final newline is a piece of a longer line.
    pub(crate) fn push(&mut self, source: LogSource, time: Timestamp, text: &[u8]) {
        let line = self.line(source, time, text);
        let Buffering {
            non_blocking_bytes,
            blocks,
            ..
        } = self.buffering;
        let max_bytes = non_blocking_bytes.unwrap_or(0).max(BUFFER_BYTES);
        // The limit of lines is for an outage, and no reason to drop or delay a burst.
        let is_full = |state: &State| {
            let has_max_lines = self
                .policy
                .buffer_lines
                .is_some_and(|max| state.lines >= max.max(1));
            let is_at_limit =
                state.bytes >= max_bytes || has_max_lines && (blocks || !state.is_healthy());
            // The queue of `mode=non-blocking` may hold any amount after the exit.
            is_at_limit && (non_blocking_bytes.is_some() || !self.buffering.has_hung_up())
        };
        let may_wait = |state: &State| blocks || non_blocking_bytes.is_none() && state.is_healthy();
        let mut state = self
            .shared
            .wait_while(|state| is_full(state) && may_wait(state));
        if is_full(&state) {
            drop(state);
            self.dropped_lines += 1;
            self.shared.losses.add(1);
            self.shared
                .warn_seldom(&mut self.warned, "the buffer is full");
        } else if let Some(buffer) = &self.buffer {
            (state.bytes, state.lines) = (state.bytes + footprint(&line), state.lines + 1);
            drop(state);
            drop(buffer.send(line));
        }
    }

    /// Follows the container's exit. Waits for a short backlog, and returns whether the delivery
    /// goes on.
    pub(crate) fn close(&mut self) -> bool {
        let began = self.exit();
        let Shared {
            name, warn, losses, ..
        } = &*self.shared;
        let state = self.shared.wait_while(|state| {
            let limit = if state.is_healthy() {
                EXIT_WAIT
            } else {
                STALL_TIMEOUT
            };
            began.elapsed() < limit
        });
        let is_failing = !state.is_done && !state.is_healthy();
        let goes_on = !state.is_done && !self.has_timed_out(&state, began);
        let backlog = state.lines + state.taken;
        drop(state);
        if is_failing {
            losses.set_pending(backlog);
            warn(&format!(
                "the last log lines did not reach {name} before the exit"
            ));
        }
        if self.dropped_lines > 0 {
            let lines = self.dropped_lines;
            warn(&format!(
                "{lines} log lines were not sent to {name}: the buffer was full"
            ));
        }
        goes_on
    }

    /// Returns the time of the first call.
    fn exit(&mut self) -> Instant {
        self.buffer = None;
        self.shared.change(|state| state.has_exited = true);
        *self.exited_at.get_or_insert_with(Instant::now)
    }

    fn has_timed_out(&self, state: &State, exited: Instant) -> bool {
        !state.is_healthy() && state.delay().min(exited.elapsed()) >= self.policy.exit_timeout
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
        let exited = self.exit();
        let state = self
            .shared
            .wait_while(|state| !self.has_timed_out(state, exited));
        let lost = state.lines + state.taken;
        drop(state);
        self.shared.losses.add(lost);
        self.shared.losses.set_pending(0);
    }
}

/// Notes the worker's end, also after a panic. The connection is closed by then.
struct Done(Arc<Shared>);

impl Drop for Done {
    fn drop(&mut self) {
        self.0.change(|state| state.is_done = true);
    }
}

struct Worker {
    protocol: Box<dyn Protocol>,
    policy: Policy,
    shared: Arc<Shared>,
    lines: Receiver<Line>,
    ready: VecDeque<Line>,
    /// Whether the protocol holds lines back.
    holds_lines: bool,
    warned: Option<Instant>,
}

impl Worker {
    fn run(mut self) {
        self.shared
            .change(|state| state.sending_since = Some(Instant::now()));
        self.protocol.begin();
        loop {
            self.shared
                .change(|state| (state.taken, state.sending_since) = (0, None));
            let has_ended = self.collect() == Some(RecvTimeoutError::Disconnected);
            while !self.ready.is_empty() {
                let sending = (self.ready.len() as u64, Some(Instant::now()));
                self.shared
                    .change(|state| (state.taken, state.sending_since) = sending);
                let length = batch_length(&self.ready, self.policy.batch_lines);
                let batch: Vec<Line> = self.ready.drain(..length).collect();
                self.deliver(&batch);
            }
            if has_ended {
                return self.shared.change(|state| state.taken = 0);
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
                    let mut state = self.shared.state.lock();
                    (state.bytes, state.lines) = (state.bytes - footprint(&line), state.lines - 1);
                    if state.lines == 0 {
                        self.shared.changed.notify_all();
                    }
                    drop(state);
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

    fn deliver(&mut self, batch: &[Line]) {
        let (mut pause, longest) = self.policy.pauses;
        let mut retries = self.policy.max_retries;
        while let Err(failure) = self.protocol.send(batch) {
            if matches!(failure, Failure::Batch(_)) && batch.len() > 1 {
                let (first, second) = batch.split_at(batch.len() / 2);
                self.deliver(first);
                return self.deliver(second);
            }
            let reason = failure.to_string();
            self.shared.warn_seldom(&mut self.warned, &reason);
            if !matches!(failure, Failure::Temporary(_)) || retries == Some(0) {
                return self.shared.losses.add(batch.len() as u64);
            }
            let (failed_at, full) = (Instant::now(), pause.max(SHORTEST_PAUSE));
            drop(self.shared.wait_while(|state| {
                failed_at.elapsed()
                    < if state.has_exited {
                        full.min(EXIT_PAUSE)
                    } else {
                        full
                    }
            }));
            retries = retries.map(|count| count - 1);
            pause = pause.saturating_add(pause / 2).min(longest.max(pause));
        }
    }
}

/// How many of the lines fit into one request; at least one.
fn batch_length(lines: &VecDeque<Line>, max_lines: usize) -> usize {
    let first = lines.front().map_or_default(|line| line.time);
    let mut bytes = 0;
    let fitting = lines.iter().take(max_lines).take_while(|line| {
        bytes += line.text.len() + BYTES_PER_EVENT;
        bytes <= BATCH_BYTES && line.time.since(first).max(first.since(line.time)) < BATCH_SPAN
    });
    fitting.count().max(1)
}

#[cfg(test)]
mod tests;
