//! The difference between the desired and the actual content of a kernel map.

use alloc::{collections::BTreeMap, vec::Vec};

/// The entries to write and to delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapDelta<K, V> {
    /// New and changed entries, in key order.
    pub puts: Vec<(K, V)>,
    /// Keys of entries that should not be there, in order.
    pub removals: Vec<K>,
}

impl<K, V> MapDelta<K, V> {
    /// Whether there is nothing to change.
    pub fn is_empty(&self) -> bool {
        self.puts.is_empty() && self.removals.is_empty()
    }
}

/// The operations that turn `actual` into `desired`.
pub fn diff<K: Ord + Clone, V: PartialEq + Clone>(
    desired: &BTreeMap<K, V>,
    actual: &BTreeMap<K, V>,
) -> MapDelta<K, V> {
    let (mut puts, mut removals) = (Vec::new(), Vec::new());
    // Both are in order, so one pass does it.
    let mut actual = actual.iter().peekable();
    for (key, value) in desired {
        while let Some((stale, _)) = actual.next_if(|(other, _)| *other < key) {
            removals.push(stale.clone());
        }
        let found = actual.next_if(|(other, _)| *other == key);
        if found.is_none_or(|(_, other)| other != value) {
            puts.push((key.clone(), value.clone()));
        }
    }
    removals.extend(actual.map(|(stale, _)| stale.clone()));
    MapDelta { puts, removals }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn applying_the_difference_gives_the_desired_map(
            desired: BTreeMap<u8, u8>,
            actual: BTreeMap<u8, u8>,
        ) {
            let delta = diff(&desired, &actual);
            let mut map = actual;
            for key in &delta.removals {
                prop_assert!(map.remove(key).is_some());
            }
            map.extend(delta.puts.iter().copied());
            prop_assert!(diff(&desired, &map).is_empty());
            prop_assert_eq!(map, desired);
        }
    }
}
