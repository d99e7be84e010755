//! A plan that is being changed, with a record of the entries that the changes have touched.

use alloc::collections::BTreeMap;

use crate::datapath::desired::DesiredMaps;

/// Selects one map of a plan.
type Table<K, V> = fn(&mut DesiredMaps) -> &mut BTreeMap<K, V>;

#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) maps: DesiredMaps,
    /// Only its keys count. `None` while the whole plan is made.
    pub(super) touched: Option<DesiredMaps>,
}

impl Draft {
    /// Writes or removes an entry. Returns its value from before.
    pub(super) fn set<K: Ord + Copy, V: Clone + PartialEq>(
        &mut self,
        table: Table<K, V>,
        key: K,
        value: Option<V>,
    ) -> Option<V> {
        let entries = table(&mut self.maps);
        if let Some(touched) = &mut self.touched
            && entries.get(&key) != value.as_ref()
            && let Some(either) = value.as_ref().or_else(|| entries.get(&key))
        {
            table(touched).insert(key, either.clone());
        }
        match value {
            Some(value) => entries.insert(key, value),
            None => entries.remove(&key),
        }
    }

    /// Replaces a list whose entries have a position in their keys, from 0 and without gaps.
    pub(super) fn set_list<K: Ord + Copy, V: Clone + PartialEq>(
        &mut self,
        table: Table<K, V>,
        key: impl Fn(u32) -> K,
        values: impl Iterator<Item = V>,
    ) {
        let mut position = 0;
        for value in values {
            self.set(table, key(position), Some(value));
            position += 1;
        }
        while self.set(table, key(position), None).is_some() {
            position += 1;
        }
    }
}
