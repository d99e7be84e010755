//! The heartbeats of a session and their acknowledgements.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// Shortest time between heartbeats, whatever a manager sends.
const MIN_PERIOD: Duration = Duration::from_millis(10);
/// Half periods without an acknowledgement after which a heartbeat times out. The leader waits for
/// five heartbeats, so there is time for a session with another manager.
const TIMEOUT_HALF_PERIODS: u32 = 3;
/// Periods after the last acknowledgement within which the next session has to be requested. The
/// last of the five is for opening it.
const SPARE_PERIODS: u32 = 4;

/// When heartbeats were sent and acknowledged.
#[derive(Debug)]
pub(super) struct Heartbeats(watch::Sender<State>);

#[derive(Clone, Copy, Debug)]
struct State {
    period: Duration,
    /// When the last heartbeat was sent.
    sent: Option<Instant>,
    /// When the first heartbeat without an acknowledgement was sent.
    unacked: Option<Instant>,
    /// When the last acknowledgement arrived, or the session began.
    acked: Instant,
}

impl State {
    fn send(&mut self, now: Instant) {
        self.sent = Some(now);
        self.unacked.get_or_insert(now);
    }

    /// When the next heartbeat is due; `None` means at once.
    fn next(&self) -> Option<Instant> {
        self.sent.map(|sent| sent + self.period)
    }

    /// When a heartbeat times out; `None` if all were acknowledged.
    fn times_out_at(&self) -> Option<Instant> {
        self.unacked
            .map(|sent| sent + self.period / 2 * TIMEOUT_HALF_PERIODS)
    }
}

impl Heartbeats {
    /// The heartbeats of a session that begins.
    pub(super) fn new(period: Duration) -> Self {
        Self(watch::Sender::new(State {
            period: period.max(MIN_PERIOD),
            sent: None,
            unacked: None,
            acked: Instant::now(),
        }))
    }

    pub(super) fn set_period(&self, period: Duration) {
        let period = period.max(MIN_PERIOD);
        self.0.send_modify(|state| state.period = period);
    }

    /// Returns when a heartbeat has to be sent: now, and after each period. Cancel safe.
    pub(super) async fn beat(&self) {
        self.until(State::next).await;
        self.0.send_modify(|state| state.send(Instant::now()));
    }

    /// The manager has acknowledged a heartbeat.
    pub(super) fn acked(&self) {
        self.0
            .send_modify(|state| (state.unacked, state.acked) = (None, Instant::now()));
    }

    /// For how long the next session can wait without the node being taken for dead.
    pub(super) fn spare(&self) -> Duration {
        let state = *self.0.borrow();
        (state.period * SPARE_PERIODS).saturating_sub(state.acked.elapsed())
    }

    /// Returns when a heartbeat has timed out.
    pub(super) async fn until_timed_out(&self) {
        let mut state = self.0.subscribe();
        loop {
            self.until(State::times_out_at).await;
            let waits = state.wait_for(|state| state.unacked.is_some()).await;
            if waits.is_ok_and(|state| state.times_out_at() <= Some(Instant::now())) {
                return;
            }
        }
    }

    /// Returns when the manager has acknowledged every heartbeat.
    pub(super) async fn until_acked(&self) {
        let mut state = self.0.subscribe();
        let acked = state.wait_for(|state| state.unacked.is_none());
        drop(acked.await);
    }

    /// Waits until a time that may change meanwhile. Returns at once if there is none.
    async fn until(&self, at: impl Fn(&State) -> Option<Instant>) {
        let mut state = self.0.subscribe();
        loop {
            let due = at(&state.borrow_and_update());
            let Some(due) = due else {
                return;
            };
            tokio::select! {
                () = sleep_until(due) => return,
                changed = state.changed() => drop(changed),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(500);

    fn state() -> (State, Instant) {
        let state = State {
            period: PERIOD,
            sent: None,
            unacked: None,
            acked: Instant::now(),
        };
        (state, Instant::now())
    }

    #[test]
    fn heartbeats_come_at_once_and_after_each_period() {
        let (mut state, now) = state();
        assert_eq!(state.next(), None);
        state.send(now);
        assert_eq!(state.next(), Some(now + PERIOD));
    }

    #[test]
    fn the_timeout_starts_with_the_first_unacknowledged_heartbeat() {
        let (mut state, now) = state();
        assert_eq!(state.times_out_at(), None);
        state.send(now);
        state.send(now + PERIOD);
        assert_eq!(state.times_out_at(), Some(now + 3 * PERIOD / 2));
        state.unacked = None;
        assert_eq!(state.times_out_at(), None);
    }

    #[tokio::test]
    async fn an_acknowledgement_ends_a_timeout() {
        let heartbeats = Heartbeats::new(Duration::ZERO);
        for _ in 0..3 {
            heartbeats.beat().await;
        }
        heartbeats.until_timed_out().await;
        heartbeats.acked();
        heartbeats.until_acked().await;
    }
}
