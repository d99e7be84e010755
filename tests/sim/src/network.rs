//! The network between hosts: delays, losses, copies, cuts in one direction or both.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use crate::env::{Env, lock, sleep};

/// How long a connection resends a lost message before it breaks.
const BREAKS_AFTER: Duration = Duration::from_secs(3);
/// Pause before a lost message is sent again.
const RESEND: Duration = Duration::from_millis(200);

/// The number of a host.
pub(crate) type HostId = usize;

#[derive(Debug, Default)]
struct State {
    /// From, to.
    cut: BTreeSet<(HostId, HostId)>,
    /// Of a thousand messages.
    lost: u64,
    copied: u64,
    /// Delays in microseconds.
    delay: (u64, u64),
    /// The hosts behind slow links, with their bytes per second.
    rates: BTreeMap<HostId, u32>,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Network {
    env: Arc<Env>,
    state: Mutex<State>,
}

/// The connection broke.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Broken;

impl Network {
    pub(crate) fn new(env: Arc<Env>) -> Self {
        let network = Self {
            env,
            state: Mutex::default(),
        };
        network.heal();
        network
    }

    /// Ends all faults; ordinary delays and losses stay.
    pub(crate) fn heal(&self) {
        *lock(&self.state) = State {
            delay: (100, 2_000),
            ..State::default()
        };
    }

    /// Loses and copies that many messages of a thousand, and delays them by up to `delay_ms`.
    pub(crate) fn set_bad(&self, lost: u64, copied: u64, delay_ms: u64) {
        let mut state = lock(&self.state);
        (state.lost, state.copied) = (lost, copied);
        state.delay = (100, delay_ms * 1000);
    }

    /// Makes a round trip between two hosts take up to this long, and at least nine tenths of it.
    pub(crate) fn set_round_trip(&self, millis: u64) {
        lock(&self.state).delay = (millis * 450, millis * 500);
    }

    /// Cuts the link from one host to another.
    pub(crate) fn cut(&self, from: HostId, to: HostId) {
        lock(&self.state).cut.insert((from, to));
    }

    /// Limits the link of a host to so many bytes per second, or ends the limit.
    pub(crate) fn set_rate(&self, host: HostId, rate: Option<u32>) {
        let rates = &mut lock(&self.state).rates;
        rates.remove(&host);
        rates.extend(rate.map(|rate| (host, rate)));
    }

    /// Waits until a slow link has carried a message of the size that `bytes` returns.
    pub(crate) async fn carry(&self, ends: [HostId; 2], bytes: impl FnOnce() -> usize) {
        let rate = |host| lock(&self.state).rates.get(&host).copied();
        if let Some(rate) = ends.into_iter().filter_map(rate).min() {
            sleep(Duration::from_secs(bytes() as u64) / rate).await;
        }
    }

    /// Takes all cuts away.
    pub(crate) fn join(&self) {
        lock(&self.state).cut.clear();
    }

    /// Whether messages between two hosts arrive, without more than ordinary delays.
    pub(crate) fn is_open(&self, one: HostId, other: HostId) -> bool {
        let state = lock(&self.state);
        let is_cut = state.cut.contains(&(one, other)) || state.cut.contains(&(other, one));
        state.lost == 0 && !is_cut
    }

    /// Whether a message is sent a second time.
    pub(crate) fn copies(&self) -> bool {
        let copied = lock(&self.state).copied;
        self.env.chance(copied)
    }

    /// How long one message travels; `None` if it never arrives.
    pub(crate) fn travel(&self, from: HostId, to: HostId) -> Option<Duration> {
        if from == to {
            return Some(Duration::from_micros(50));
        }
        let state = lock(&self.state);
        if state.cut.contains(&(from, to)) || self.env.chance(state.lost) {
            return None;
        }
        Some(self.env.micros(state.delay.0, state.delay.1))
    }

    /// One message that may get lost: never returns if it does.
    pub(crate) async fn datagram(&self, from: HostId, to: HostId) {
        match self.travel(from, to) {
            Some(delay) => sleep(delay).await,
            None => std::future::pending().await,
        }
    }

    /// A message on a connection: sent again until it arrives or the connection breaks.
    pub(crate) async fn stream(&self, from: HostId, to: HostId) -> Result<(), Broken> {
        let mut waited = Duration::ZERO;
        while waited < BREAKS_AFTER {
            // A cut in one direction loses the acknowledgements.
            let back = self.travel(to, from);
            if let (Some(delay), Some(_)) = (self.travel(from, to), back) {
                sleep(delay).await;
                return Ok(());
            }
            sleep(RESEND).await;
            waited += RESEND;
        }
        Err(Broken)
    }
}
