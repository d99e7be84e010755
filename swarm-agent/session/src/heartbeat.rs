//! The heartbeats of a session and their answers.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// Shortest time between heartbeats, whatever a manager says.
const SHORTEST: Duration = Duration::from_millis(10);
/// Half periods without an answer after which the manager counts as silent. The leader waits for five heartbeats, so there is time
/// for a session with another manager.
const SILENCE: u32 = 3;

/// When heartbeats were sent and answered.
#[derive(Debug)]
pub(super) struct Pulse(watch::Sender<State>);

#[derive(Clone, Copy, Debug)]
struct State {
    /// Whether the manager answers heartbeats at all.
    answers: bool,
    period: Duration,
    /// When the last heartbeat was sent.
    sent: Option<Instant>,
    /// When the first heartbeat without an answer was sent.
    unanswered: Option<Instant>,
}

impl State {
    fn send(&mut self, now: Instant) {
        self.sent = Some(now);
        if self.answers {
            self.unanswered.get_or_insert(now);
        }
    }

    /// When the next heartbeat is due; `None` means at once.
    fn next(&self) -> Option<Instant> {
        self.sent.map(|sent| sent + self.period)
    }

    /// When the manager counts as silent; `None` if it has answered everything.
    fn is_silent_at(&self) -> Option<Instant> {
        self.unanswered.map(|sent| sent + self.period / 2 * SILENCE)
    }
}

impl Pulse {
    /// The pulse of a session that begins. `answers` says whether the manager answers heartbeats at all.
    pub(super) fn new(period: Duration, answers: bool) -> Self {
        Self(watch::Sender::new(State {
            answers,
            period: period.max(SHORTEST),
            sent: None,
            unanswered: None,
        }))
    }

    pub(super) fn set_period(&self, period: Duration) {
        let period = period.max(SHORTEST);
        self.0.send_modify(|state| state.period = period);
    }

    /// Returns when a heartbeat has to be sent: now, and after each period. Safe to cancel.
    pub(super) async fn beat(&self) {
        self.until(State::next).await;
        self.0.send_modify(|state| state.send(Instant::now()));
    }

    /// The manager has answered.
    pub(super) fn answered(&self) {
        self.0.send_modify(|state| state.unanswered = None);
    }

    /// Returns when the manager has not answered for too long.
    pub(super) async fn until_silent(&self) {
        let mut state = self.0.subscribe();
        loop {
            self.until(State::is_silent_at).await;
            let waits = state.wait_for(|state| state.unanswered.is_some()).await;
            if waits.is_ok_and(|state| state.is_silent_at() <= Some(Instant::now())) {
                return;
            }
        }
    }

    /// Returns when the manager has answered every heartbeat.
    pub(super) async fn until_answered(&self) {
        let mut state = self.0.subscribe();
        let answered = state.wait_for(|state| state.unanswered.is_none());
        drop(answered.await);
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

    fn state(answers: bool) -> (State, Instant) {
        let state = State {
            answers,
            period: PERIOD,
            sent: None,
            unanswered: None,
        };
        (state, Instant::now())
    }

    #[test]
    fn heartbeats_come_at_once_and_after_each_period() {
        let (mut state, now) = state(true);
        assert_eq!(state.next(), None);
        state.send(now);
        assert_eq!(state.next(), Some(now + PERIOD));
    }

    #[test]
    fn a_manager_is_silent_some_time_after_the_first_heartbeat_without_an_answer() {
        let (mut state, now) = state(true);
        assert_eq!(state.is_silent_at(), None);
        state.send(now);
        state.send(now + PERIOD);
        assert_eq!(state.is_silent_at(), Some(now + 3 * PERIOD / 2));
        state.unanswered = None;
        assert_eq!(state.is_silent_at(), None);
    }

    /// Managers of earlier releases send no answers. The connection's own probes have to do.
    #[test]
    fn a_manager_that_never_answers_is_not_silent() {
        let (mut state, now) = state(false);
        state.send(now);
        assert_eq!(state.is_silent_at(), None);
    }

    #[tokio::test]
    async fn silence_ends_with_an_answer() {
        let pulse = Pulse::new(Duration::ZERO, true);
        for _ in 0..3 {
            pulse.beat().await;
        }
        pulse.until_silent().await;
        pulse.answered();
        pulse.until_answered().await;
    }
}
