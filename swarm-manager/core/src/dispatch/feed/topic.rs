//! Items that many nodes know, with a log of their changes.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

/// Changes that a log keeps at least. A longer log than there are items is never worth more than
/// the items themselves.
const MIN_LOG: usize = 1024;

#[derive(Debug)]
pub(super) struct Topic<K, V> {
    /// Each with its digest.
    items: BTreeMap<K, (V, u64)>,
    /// The sum of their digests.
    digest: u64,
    log: VecDeque<Change<K>>,
    /// Changes up to this index have been dropped from the log.
    forgotten: u64,
}

/// An item was added, changed or removed.
#[derive(Debug)]
struct Change<K> {
    /// The store's index of the change.
    index: u64,
    key: K,
    /// The item's digest before it; 0 if there was none.
    item_before: u64,
    /// The topic's digest before it.
    topic_before: u64,
}

impl<K: Ord + Clone, V: PartialEq> Topic<K, V> {
    /// An empty topic. What happened up to `index` is not in its log.
    pub(super) const fn new(index: u64) -> Self {
        Self {
            items: BTreeMap::new(),
            digest: 0,
            log: VecDeque::new(),
            forgotten: index,
        }
    }

    /// Replaces or removes an item. Nothing is logged if that changes nothing.
    pub(super) fn set(&mut self, index: u64, key: K, value: Option<V>, digest: impl Fn(&V) -> u64) {
        if self.get(&key) == value.as_ref() {
            return;
        }
        let after = value.as_ref().map_or(0, digest);
        let replaced = match value {
            Some(value) => self.items.insert(key.clone(), (value, after)),
            None => self.items.remove(&key),
        };
        let item_before = replaced.map_or(0, |(_, digest)| digest);
        self.log.push_back(Change {
            index,
            key,
            item_before,
            topic_before: self.digest,
        });
        self.digest = self.digest.wrapping_sub(item_before).wrapping_add(after);
        while self.log.len() > self.items.len().max(MIN_LOG) {
            self.forgotten = self.log.pop_front().map_or(index, |oldest| oldest.index);
        }
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.items.get(key).map(|(value, _)| value)
    }

    pub(super) fn items(&self) -> impl Iterator<Item = (&K, &V)> {
        self.items.iter().map(|(key, (value, _))| (key, value))
    }

    /// Whether an item may have changed after `index`.
    pub(super) fn has_changed(&self, index: u64) -> bool {
        self.log.back().map_or(self.forgotten, |last| last.index) > index
    }

    /// The keys of the items that changed after `index`. `None` if the log does not reach back that
    /// far.
    pub(super) fn since(&self, index: u64) -> Option<BTreeSet<&K>> {
        Some(self.after(index)?.map(|change| &change.key).collect())
    }

    /// The digest that all items together had at `index`.
    pub(super) fn digest_at(&self, index: u64) -> Option<u64> {
        let next = self.after(index)?.next();
        Some(next.map_or(self.digest, |change| change.topic_before))
    }

    /// The digest that one item had at `index`; 0 if there was none.
    pub(super) fn digest_of(&self, key: &K, index: u64) -> Option<u64> {
        let next = self.after(index)?.find(|change| change.key == *key);
        let now = || self.items.get(key).map_or(0, |(_, digest)| *digest);
        Some(next.map_or_else(now, |change| change.item_before))
    }

    fn after(&self, index: u64) -> Option<impl Iterator<Item = &Change<K>>> {
        let newer = self.log.partition_point(|change| change.index <= index);
        (index >= self.forgotten).then(|| self.log.range(newer..))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_lists_what_changed_as_far_back_as_it_reaches() {
        let mut topic = Topic::new(10);
        topic.set(11, "a", Some(1), |it| *it);
        topic.set(12, "b", Some(1), |it| *it);
        topic.set(13, "b", Some(1), |it| *it);
        topic.set(14, "a", None, |it| *it);
        let digests =
            [9, 10, 11, 13, 14].map(|at| topic.digest_at(at).zip(topic.digest_of(&"a", at)));
        assert_eq!(
            digests,
            [None, Some((0, 0)), Some((1, 1)), Some((2, 1)), Some((1, 0))]
        );
        assert_eq!(topic.since(9), None);
        assert_eq!(topic.since(10), Some(["a", "b"].iter().collect()));
        assert_eq!(topic.since(12), Some(["a"].iter().collect()));
        assert_eq!(topic.since(14), Some(BTreeSet::new()));
        for round in 0..2000 {
            topic.set(20 + round, "c", Some(round), |it| *it);
        }
        assert_eq!(topic.since(20), None);
        assert_eq!(topic.since(2000), Some(["c"].iter().collect()));
    }
}
