//! The round-trip times to the other managers. Each manager pings every other one, and extends its
//! timeouts by what the slowest link needs.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};

use crate::{
    timing::{HEARTBEAT_MS, LEASE, MAX_LEASE_MS},
    types::RaftId,
};

/// The last pings of one member. A lost one counts as zero, so a dead member delays no failover.
#[derive(Clone, Copy, Debug, Default)]
struct Pings([Option<Duration>; 3]);

impl Pings {
    /// The median, which a handshake or a pause does not raise.
    fn round_trip(mut self) -> Duration {
        self.0.sort_unstable();
        self.0[1].unwrap_or_default()
    }
}

/// The state of this manager's links to the others.
#[derive(Debug, Default)]
pub struct Links {
    pings: Mutex<BTreeMap<RaftId, Pings>>,
    is_paused: AtomicBool,
}

impl Links {
    fn pings(&self) -> MutexGuard<'_, BTreeMap<RaftId, Pings>> {
        self.pings.lock()
    }

    pub(crate) fn note_ping(&self, member: RaftId, took: Option<Duration>) {
        let mut all = self.pings();
        let Pings(last) = all.entry(member).or_default();
        *last = [last[1], last[2], Some(took.unwrap_or_default())];
    }

    /// Whether enough pings have ended for a median.
    pub(crate) fn is_measured(&self, member: RaftId) -> bool {
        self.pings()
            .get(&member)
            .is_some_and(|it| it.0[1].is_some())
    }

    pub(crate) fn retain(&self, is_member: impl Fn(&RaftId) -> bool) {
        self.pings().retain(|id, _| is_member(id));
    }

    /// The round-trip time to a member. Zero if it is not known.
    pub(crate) fn round_trip(&self, member: RaftId) -> Duration {
        let pings = self.pings().get(&member).copied();
        pings.unwrap_or_default().round_trip()
    }

    /// The extension of each timeout that waits for another manager. Heartbeats are sent one at a
    /// time, so the last acknowledged one is up to two round trips and one interval old. The lease
    /// has room for a third round trip.
    pub fn slack(&self) -> Duration {
        let slowest = self.pings().values().map(|it| it.round_trip()).max();
        let needed = slowest.unwrap_or_default() * 3 + Duration::from_millis(HEARTBEAT_MS);
        let lease = needed.min(Duration::from_millis(MAX_LEASE_MS));
        lease.saturating_sub(LEASE)
    }

    /// Whether this manager has paused its entries and heartbeats, as a leader without a majority.
    pub fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The slack after each of these pings of one member, all in milliseconds.
    fn slacks<const N: usize>(pings: [Option<u64>; N]) -> [u128; N] {
        let links = Links::default();
        pings.map(|took| {
            links.note_ping(1, Some(Duration::from_millis(1)));
            links.note_ping(2, took.map(Duration::from_millis));
            links.slack().as_millis()
        })
    }

    #[test]
    fn neither_a_regional_link_nor_one_pause_delays_a_failover() {
        assert_eq!(slacks([66, 66, 4000, 66, 66].map(Some)), [0; 5]);
    }

    #[test]
    fn the_slack_follows_the_slowest_member_while_that_replies() {
        let far = Some(600);
        assert_eq!(
            slacks([far, far, None, far, None]),
            [0, 1600, 1600, 1600, 0]
        );
        assert_eq!(slacks([Some(4000); 2]), [0, 4700]);
    }
}
