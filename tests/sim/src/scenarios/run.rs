//! The run of a seed: chooses its scenario, and collects what has happened.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::AsyncRuntime as _;

use crate::{
    cluster::Cluster,
    env::{Env, Feature, Sabotage, elapsed, lock},
    invariants::moves_end::Moves,
    runtime::SimRuntime,
    scenarios::{chaos, scheduling},
};

/// Hosts, at least and at most.
const HOSTS: (u64, u64) = (4, 6);

/// What to run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Determines the whole run.
    pub seed: u64,
    /// A planted bug.
    pub sabotage: Option<Sabotage>,
    /// Whether the lines of the trace are kept.
    pub keep_trace: bool,
    /// Whether the run has volumes even if its seed has none.
    pub with_volumes: bool,
    /// The feature whose services and operator take the place of the usual ones.
    pub feature: Option<Feature>,
}

/// Every eleventh seed has services with volumes. The period is odd, so that some of these seeds
/// have tiny transactions.
pub fn has_volumes(seed: u64) -> bool {
    seed % 11 == 3
}

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The first invariant that broke.
    pub violation: Option<String>,
    /// Events, and the SHA-256 of all of them.
    pub events: u64,
    /// See `events`.
    pub digest: String,
    /// The events, if they were to be kept.
    pub trace: Vec<String>,
    /// Committed entries.
    pub committed: u64,
    /// Operations of clients that were confirmed: writes, reads.
    pub confirmed: (u64, u64),
    /// Leaders there have been.
    pub leaders: usize,
    /// Sessions that began without a snapshot.
    pub resumed_sessions: u64,
    /// How the moves of volumes have ended.
    pub moves: Moves,
    /// Writes to volumes that were acknowledged.
    pub volume_writes: usize,
    /// How often the feature's invariants have seen each case that they are about.
    pub exercised: BTreeMap<&'static str, u64>,
    /// Virtual time.
    pub lasted: Duration,
}

/// Runs a cluster through the faults of a seed.
pub fn run(options: Options) -> Outcome {
    let env = Env::new(options.seed, options.sabotage, options.keep_trace);
    let mut runtime = SimRuntime::with_seed(options.seed);
    let hosts = HOSTS.0 + env.below(HOSTS.1 - HOSTS.0 + 1);
    let cluster = Cluster::new(env, usize::try_from(hosts).unwrap_or(4));
    let with_volumes = options.with_volumes || has_volumes(options.seed);
    let lasted = runtime.block_on(async {
        let verdict = match options.feature {
            Some(feature) => scheduling::whole_life(&cluster, feature, options.seed).await,
            None => chaos::whole_life(&cluster, with_volumes).await,
        };
        lock(&cluster.history.inner).record_verdict(verdict);
        elapsed()
    });
    let (events, digest, trace) = cluster.env.finish_trace();
    let history = lock(&cluster.history.inner);
    let outcome = Outcome {
        violation: None,
        events,
        digest,
        trace,
        committed: history.entries.len() as u64,
        confirmed: (history.order.writes, history.order.reads),
        leaders: history.leaders.count(),
        resumed_sessions: history.resumed_sessions,
        moves: history.moves.clone(),
        volume_writes: history.volume_writes.values().map(BTreeSet::len).sum(),
        exercised: history.scheduling.exercised.clone(),
        lasted,
    };
    drop(history);
    let violation = cluster.history.violation();
    cluster.break_cycles();
    Outcome {
        violation,
        ..outcome
    }
}
