//! Items that many nodes know, with a log of their changes.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

/// Changes that a log keeps at least. A longer log than there are items is never worth more than
/// the items themselves.
const MIN_LOG: usize = 1024;

#[derive(Debug)]
pub(super) struct Topic<K, V> {
    items: BTreeMap<K, V>,
    /// Keys of changed and removed items, with the store's index of the change.
    log: VecDeque<(u64, K)>,
    /// Changes up to this index have been dropped from the log.
    forgotten: u64,
}

impl<K: Ord + Clone, V: PartialEq> Topic<K, V> {
    /// An empty topic. What happened up to `index` is not in its log.
    pub(super) const fn new(index: u64) -> Self {
        Self {
            items: BTreeMap::new(),
            log: VecDeque::new(),
            forgotten: index,
        }
    }

    /// Replaces or removes an item. Nothing is logged if that changes nothing.
    pub(super) fn set(&mut self, index: u64, key: K, value: Option<V>) {
        if self.items.get(&key) == value.as_ref() {
            return;
        }
        match value {
            Some(value) => drop(self.items.insert(key.clone(), value)),
            None => drop(self.items.remove(&key)),
        }
        self.log.push_back((index, key));
        while self.log.len() > self.items.len().max(MIN_LOG) {
            self.forgotten = self.log.pop_front().map_or(index, |(oldest, _)| oldest);
        }
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.items.get(key)
    }

    pub(super) fn items(&self) -> impl Iterator<Item = (&K, &V)> {
        self.items.iter()
    }

    /// Whether an item may have changed after `index`.
    pub(super) fn has_changed(&self, index: u64) -> bool {
        self.log.back().map_or(self.forgotten, |(at, _)| *at) > index
    }

    /// The keys of the items that changed after `index`. `None` if the log does not reach back that
    /// far.
    pub(super) fn since(&self, index: u64) -> Option<BTreeSet<&K>> {
        let newer = self.log.partition_point(|(at, _)| *at <= index);
        let newer = self.log.range(newer..).map(|(_, key)| key);
        (index >= self.forgotten).then(|| newer.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_lists_what_changed_as_far_back_as_it_reaches() {
        let mut topic = Topic::new(10);
        topic.set(11, "a", Some(1));
        topic.set(12, "b", Some(1));
        topic.set(13, "b", Some(1));
        topic.set(14, "a", None);
        assert_eq!(topic.since(9), None);
        assert_eq!(topic.since(10), Some(["a", "b"].iter().collect()));
        assert_eq!(topic.since(12), Some(["a"].iter().collect()));
        assert_eq!(topic.since(14), Some(BTreeSet::new()));
        for round in 0..2000 {
            topic.set(20 + round, "c", Some(round));
        }
        assert_eq!(topic.since(20), None);
        assert_eq!(topic.since(2000), Some(["c"].iter().collect()));
    }
}
