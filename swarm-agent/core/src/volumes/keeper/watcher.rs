//! The home's watch over a volume that is due an automatic standby copy. The leader copies the volume
//! while it is small and quiet, and promotes only a copy after which no change was reported.
//!
//! ```text
//!   Quiet ── a change ─► Changing ── a survey ─► Quiet, or Large
//!   Quiet ── the sixth change in five minutes ─► Busy ── a minute without a change ─► Quiet
//! ```
//!
//! A survey asks for one event, so a volume costs at most one survey for each pause, however often it
//! is written to.

use alloc::collections::VecDeque;
use core::time::Duration;

use swarm_model::{
    id::VolumeId,
    types::{Volume, VolumeData, Watch, WatchState},
    volumes::VolumeFact,
};

use super::{
    context::{Context, LastReport, Owner},
    job::{Action, CopyError, Outcome},
};

/// The pause between a change and its survey. It doubles with each recent change.
const SETTLE: Duration = Duration::from_millis(500);
/// The time for which a change counts as recent.
const RECENT: Duration = Duration::from_mins(5);
/// The most recent changes of a quiet volume.
const MAX_CHANGES: usize = 5;
/// The time between two surveys without an event. No event shows a write through `mmap`.
const SURVEY_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct Watcher {
    /// The data that is watched, and the epoch of its arrival.
    subject: Option<(VolumeId, u64)>,
    watch: Watch,
    /// The fingerprint at the last survey.
    fingerprint: Option<u64>,
    /// The times of the recent changes.
    changes: VecDeque<Duration>,
    next_survey: Duration,
    is_surveying: bool,
    /// Whether a change or another subject has made the running survey worthless.
    is_overtaken: bool,
    pub(super) reported: LastReport,
}

fn subject_of(volume: &Volume, context: &Context) -> Option<(VolumeId, u64)> {
    let has_data = volume.node == context.node && volume.data == VolumeData::Present;
    let is_watched = has_data && volume.is_watched() && !volume.is_unconfirmed();
    is_watched.then(|| (volume.id.clone(), volume.arrived))
}

impl Watcher {
    pub(super) const fn is_idle(&self) -> bool {
        !self.is_surveying
    }

    /// The time of the next survey.
    pub(super) fn wake_at(&self) -> Option<Duration> {
        (self.subject.is_some() && !self.is_surveying).then_some(self.next_survey)
    }

    /// Follows the record, begins a survey that is due, and reports the state.
    pub(super) fn advance(&mut self, name: &str, context: &mut Context) {
        let volume = context.record(name);
        let subject = volume.and_then(|volume| subject_of(volume, context));
        if subject != self.subject {
            // The record's report stays true across a restart of the agent, if no file has changed.
            let known = volume.and_then(|volume| volume.watch).unwrap_or_default();
            *self = Self {
                subject,
                watch: Watch {
                    state: WatchState::Unknown,
                    ..known
                },
                is_surveying: self.is_surveying,
                is_overtaken: self.is_surveying,
                ..Self::default()
            };
        }

        if self.wake_at().is_some_and(|due| due <= context.now) {
            self.is_surveying = true;
            self.is_overtaken = false;
            context.start(Owner::Watcher, name, Action::Survey);
        }
        if self.subject.is_some() && self.watch.state != WatchState::Unknown {
            let fact = VolumeFact::Watched(self.watch);
            self.reported.send(name, fact, context);
        }
    }

    /// Takes an event of the kernel.
    pub(super) fn note_change(&mut self, now: Duration) {
        self.is_overtaken = self.is_surveying;
        if self.watch.state == WatchState::Quiet && !self.is_surveying {
            self.begin_change(now);
        }
    }

    /// Takes the start of a cycle's snapshot. A change from now on may or may not be in it.
    pub(super) fn note_snapshot(&mut self, cycle: u64) {
        if self.watch.state == WatchState::Quiet && self.watch.unchanged_since == 0 {
            self.watch.unchanged_since = cycle;
        }
    }

    /// Takes the result of a survey.
    pub(super) fn finish(&mut self, result: Result<Outcome, CopyError>, now: Duration) {
        self.is_surveying = false;
        self.next_survey = now + SURVEY_INTERVAL;
        let earlier = self.fingerprint.take();

        let fingerprint = match result.and_then(Outcome::into_survey) {
            Ok(Some(fingerprint)) => fingerprint,
            Ok(None) => return self.enter(WatchState::Large),
            Err(_) => return self.enter(WatchState::Busy),
        };
        self.fingerprint = Some(fingerprint);

        let is_same = earlier == Some(fingerprint) && !self.is_overtaken;
        match self.watch.state {
            WatchState::Busy if !is_same => {}
            WatchState::Busy => {
                self.changes.clear();
                self.become_quiet(fingerprint);
            }
            WatchState::Quiet if !is_same => self.begin_change(now),
            _ if self.is_overtaken => self.begin_change(now),
            WatchState::Unknown | WatchState::Changing | WatchState::Quiet | WatchState::Large => {
                self.become_quiet(fingerprint);
            }
        }
    }

    fn enter(&mut self, state: WatchState) {
        self.watch = Watch {
            state,
            ..Watch::default()
        };
    }

    fn become_quiet(&mut self, fingerprint: u64) {
        if self.watch.fingerprint != fingerprint {
            self.watch.unchanged_since = 0;
        }
        self.watch.fingerprint = fingerprint;
        self.watch.state = WatchState::Quiet;
    }

    fn begin_change(&mut self, now: Duration) {
        self.changes
            .retain(|time| now.saturating_sub(*time) < RECENT);
        let earlier_changes = self.changes.len();
        self.changes.push_back(now);

        if earlier_changes < MAX_CHANGES {
            self.enter(WatchState::Changing);
            self.next_survey = now + SETTLE * (1 << earlier_changes);
        } else {
            self.enter(WatchState::Busy);
            self.next_survey = now + SURVEY_INTERVAL;
        }
    }
}
