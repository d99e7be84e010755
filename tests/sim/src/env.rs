//! What all parts of a simulation share: seeded randomness, virtual time, the trace, the planted
//! bug.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use openraft::{AsyncRuntime as _, Instant as _};
use sha2::{Digest as _, Sha256};
use swarm_model::{id::Random, store::Capacity, time::Timestamp};

use crate::runtime::{SimInstant, SimJoinHandle, SimRuntime};

/// 2026-01-01 00:00:00 UTC, when every simulation begins.
const EPOCH: Timestamp = Timestamp(1_767_225_600_000_000_000);

/// A planted bug, to prove that the simulation finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Sabotage {
    /// The disk says that a vote is written before it is.
    VoteNotSynced,
    /// The disk says that entries are written before they are.
    AppendNotSynced,
    /// The allocator gives a task the address that another one has.
    AddressTwice,
    /// A manager serves reads without asking the others whether it still leads.
    StaleReads,
    /// The cluster does not remember which nodes were removed.
    RemovalsForgotten,
    /// An agent does not notice that its manager is gone, and waits for its responses.
    SilenceUnnoticed,
    /// A node acknowledges assignments before it has them.
    AcknowledgedEarly,
    /// The seal of a volume does not survive a power cut.
    SealNotSynced,
    /// The job that writes a seal finishes before the seal is written.
    SealNotAwaited,
    /// A report about a volume counts for whichever epoch is current when it arrives.
    EpochNotReported,
    /// The job that syncs a pass is dropped.
    CopyNotSynced,
    /// The cancellation of a pass is dropped, so a stream of a finished epoch goes on writing.
    OldStreamTaken,
    /// A new version of a secret or config overwrites the content of the old one.
    ContentOverwritten,
    /// An old version is removed although a rollback or a task needs it.
    VersionRemovedEarly,
    /// A cron job remembers only its last run, which is enough while no clock goes back.
    EarlierRunsForgotten,
    /// A cron job does not make up for a run that an election or a clock step has delayed.
    MissedRunDropped,
    /// Only a service's first rollout waits for its dependencies.
    UpdateNotHeld,
    /// The replacement of a crashed task waits as a rollout does.
    ReplacementHeld,
    /// The tasks of a node that becomes sick are stopped.
    SickNodeDrained,
    /// An agent takes a service without traffic for idle, although a connection is open.
    SocketsIgnored,
    /// An agent does not pass on that a client waits for a sleeping service.
    WakeLost,
    /// A task that is moved leaves the traffic before its successor runs.
    MoveStopsFirst,
    /// A move takes two tasks of its service at once.
    TwoMovesAtOnce,
    /// A service without a label gets the policy `none`.
    AutoIgnored,
    /// A change of a volume leaves its automatic standby copy current.
    StaleCopyPromoted,
    /// A home that returns with writes that a failover lacks is not reported.
    DivergenceUnreported,
    /// An agent starts a writer while another one's container still runs.
    WriterNotAwaited,
    /// The leader takes a host whose agent has stopped for lost, although its kernel replies.
    HostReplyIgnored,
    /// An agent does not report the anonymous volume of a database.
    ImageVolumeUnreported,
    /// The leader forgets which checkpoint a home has confirmed, so an old disk passes for the data.
    CheckpointForgotten,
    /// A prune takes every volume that no container mounts.
    IdleVolumePruned,
    /// A standby copy goes to a node that the service's constraints exclude.
    ConstraintIgnored,
    /// A volume without a label stays on a drained node, and its task waits for it.
    MoveCancelled,
    /// The wait for a lost node begins a second late.
    FailoverDelayed,
    /// The move of a volume without a label never begins, and its task stays on the drained node.
    MovePostponed,
    /// `volume adopt --empty` expects a copy on the node.
    EmptyFlagIgnored,
    /// The survey of a watched volume causes an event, as a write does.
    SurveyTakenForChange,
    /// The policies `none` and `cache` act as `auto`.
    OptOutIgnored,
}

/// A scheduling feature that has a scenario of its own, or all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Feature {
    /// Secrets and configs whose content changes.
    Versions,
    /// Cron jobs on the night of a daylight-saving change.
    Cron,
    /// Services that wait for others.
    StartOrder,
    /// Tasks that move to nodes that have returned.
    Rebalancing,
    /// Broken releases, canaries and rollbacks.
    Releases,
    /// All commands together, with default settings.
    Mixed,
}

/// Locks; a panic of another task has been reported by then.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Shared by everything in one simulation.
#[derive(Debug)]
pub(crate) struct Env {
    random: Mutex<u64>,
    trace: Mutex<Trace>,
    pub(crate) sabotage: Option<Sabotage>,
    pub(crate) capacity: Capacity,
}

#[derive(Debug)]
struct Trace {
    lines: u64,
    digest: Sha256,
    /// Kept only when asked for.
    text: Option<Vec<String>>,
}

/// Every fourth seed has tiny transactions, by their objects or by their bytes.
fn capacity(seed: u64) -> Capacity {
    let usual = Capacity::default();
    let size = 1 + (seed / 8 % 4) as usize;
    match seed % 8 {
        2 => Capacity {
            objects: size,
            ..usual
        },
        6 => Capacity {
            bytes: size * 2000,
            ..usual
        },
        _ => usual,
    }
}

impl Env {
    pub(crate) fn new(seed: u64, sabotage: Option<Sabotage>, keep_trace: bool) -> Arc<Self> {
        Arc::new(Self {
            random: Mutex::new(seed ^ 0x5377_6172_6d53_696d),
            trace: Mutex::new(Trace {
                lines: 0,
                digest: Sha256::new(),
                text: keep_trace.then(Vec::new),
            }),
            sabotage,
            capacity: capacity(seed),
        })
    }

    /// SplitMix64.
    fn next(&self) -> u64 {
        let mut state = lock(&self.random);
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = *state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `bound`; 0 if `bound` is 0.
    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.next().checked_rem(bound).unwrap_or(0)
    }

    /// An index below `len`.
    pub(crate) fn index(&self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).unwrap_or(0)
    }

    /// One of these.
    pub(crate) fn pick<'a, T>(&self, items: &'a [T]) -> Option<&'a T> {
        items.get(self.index(items.len()))
    }

    /// Whether something of this probability, in thousandths, happens.
    pub(crate) fn chance(&self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// A time from `low` to `high` microseconds.
    pub(crate) fn micros(&self, low: u64, high: u64) -> Duration {
        Duration::from_micros(low + self.below(high.saturating_sub(low) + 1))
    }

    /// A time from `low` to `high` milliseconds.
    pub(crate) fn millis(&self, low: u64, high: u64) -> Duration {
        self.micros(low * 1000, high * 1000)
    }

    /// Adds a line to the trace, with the time.
    pub(crate) fn trace(&self, what: std::fmt::Arguments<'_>) {
        let line = format!("{:>12.6} {what}", elapsed().as_secs_f64());
        let mut trace = lock(&self.trace);
        trace.lines += 1;
        trace.digest.update(line.as_bytes());
        trace.digest.update(b"\n");
        if let Some(text) = &mut trace.text {
            text.push(line);
        }
    }

    /// Number of lines, their SHA-256, and the lines if they were kept.
    pub(crate) fn finish_trace(&self) -> (u64, String, Vec<String>) {
        let mut trace = lock(&self.trace);
        let digest = hex::encode(trace.digest.clone().finalize());
        let text = trace.text.take().unwrap_or_default();
        (trace.lines, digest, text)
    }
}

/// Randomness for core.
#[derive(Debug)]
pub(crate) struct Rng<'a>(pub(crate) &'a Env);

impl Random for Rng<'_> {
    fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let random = self.0.next().to_le_bytes();
            for (byte, value) in chunk.iter_mut().zip(random) {
                *byte = value;
            }
        }
    }
}

/// Virtual time since the simulation began.
pub(crate) fn elapsed() -> Duration {
    SimInstant::now().elapsed_since_start()
}

/// The moment on a clock that is `skew` nanoseconds off.
pub(crate) fn clock(skew: i64) -> Timestamp {
    let exact = EPOCH + elapsed();
    Timestamp(exact.0.saturating_add_signed(skew))
}

/// Lets virtual time pass: an event of the simulated clock, which costs no time of ours.
pub(crate) async fn sleep(duration: Duration) {
    SimRuntime::sleep(duration).await;
}

/// A task that was started, and its end.
pub(crate) type Task<T = ()> = SimJoinHandle<T>;

/// Starts a task whose end is waited for.
pub(crate) fn start<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> Task<T> {
    SimRuntime::spawn(task)
}

/// Starts a task.
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    drop(start(task));
}

/// The outcome of `work`, or `None` if it takes longer than `limit`.
pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = T> + Send) -> Option<T> {
    SimRuntime::timeout(limit, work).await.ok()
}
