//! Tracks, for one session, which store index the node's kernel has programmed.

/// The progress of one session. Each delta carries the index of the store that it was made from,
/// and the agent acknowledges that index when its kernel's maps hold the delta.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Index of the last delta that was sent.
    sent: u64,
    /// Up to this index of the store, the node's assignments are those of the last delta.
    same_until: u64,
    /// Index of the last delta that the agent has acknowledged.
    acknowledged: u64,
    /// The last index that was reported to the leader's loop.
    reported: u64,
}

impl Progress {
    /// Notes that a delta was sent.
    pub fn sent(&mut self, index: u64) {
        self.sent = index;
        self.same_until = index;
    }

    /// Notes that the store has reached an index at which the node's assignments are still those of
    /// the last delta.
    pub fn unchanged(&mut self, index: u64) {
        self.same_until = index;
    }

    /// Notes an acknowledgement.
    pub fn acknowledged(&mut self, index: u64) {
        self.acknowledged = index;
    }

    /// The index that the node's kernel has programmed, if the leader's loop waits for it and does
    /// not know it. The loop waits for nodes to reach `awaited` at most. Most changes of the store
    /// cause no wait, and then no session reports anything.
    pub fn take_update(&mut self, awaited: u64) -> Option<u64> {
        let reached = self.reached();
        let has_advanced = self.reported < awaited.min(reached);
        has_advanced.then(|| {
            self.reported = reached;
            reached
        })
    }

    fn reached(&self) -> u64 {
        if self.acknowledged >= self.sent {
            self.same_until
        } else {
            self.acknowledged
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_reflects_what_it_has_acknowledged_and_what_changed_nothing_for_it() {
        let mut progress = Progress::default();
        progress.sent(10);
        progress.unchanged(12);
        assert_eq!(progress.take_update(100), None, "nothing is acknowledged");
        progress.acknowledged(10);
        assert_eq!(progress.take_update(100), Some(12));
        progress.unchanged(15);
        assert_eq!(progress.take_update(100), Some(15));
        assert_eq!(progress.take_update(100), None, "no progress");
    }

    /// The store moves on while an older delta is still in flight.
    #[test]
    fn an_acknowledgement_that_crosses_a_delta_does_not_count_for_it() {
        let mut progress = Progress::default();
        progress.sent(10);
        progress.sent(20);
        progress.acknowledged(10);
        assert_eq!(progress.take_update(100), Some(10));
        progress.unchanged(25);
        assert_eq!(progress.take_update(100), None, "20 is not acknowledged");
        progress.acknowledged(20);
        assert_eq!(progress.take_update(100), Some(25));
    }

    #[test]
    fn only_an_awaited_index_is_reported() {
        let mut progress = Progress::default();
        progress.sent(10);
        progress.acknowledged(10);
        assert_eq!(progress.take_update(0), None, "no index is awaited");
        assert_eq!(
            progress.take_update(12),
            Some(10),
            "another wait may need 10"
        );
        progress.unchanged(14);
        assert_eq!(progress.take_update(12), Some(14));
        progress.unchanged(20);
        assert_eq!(progress.take_update(12), None, "12 was reported");
        assert_eq!(progress.take_update(18), Some(20));
    }
}
