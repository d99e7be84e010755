//! A table whose clones share the objects. A snapshot is written from a clone of the store while
//! changes continue. Cloning copies only references, so a snapshot does not double the memory in
//! use.

use alloc::{collections::BTreeMap, sync::Arc};
use core::{borrow::Borrow, ops::Range};

/// Objects by identifier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table<K, V>(BTreeMap<K, Arc<V>>);

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord, V: Clone> Table<K, V> {
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.0.get(key).map(AsRef::as_ref)
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn values(&self) -> impl ExactSizeIterator<Item = &V> {
        self.0.values().map(AsRef::as_ref)
    }

    pub fn range(&self, keys: Range<K>) -> impl DoubleEndedIterator<Item = &V> {
        self.0.range(keys).map(|(_key, value)| value.as_ref())
    }

    pub fn into_values(self) -> impl Iterator<Item = V> {
        self.0.into_values().map(Arc::unwrap_or_clone)
    }

    /// Inserts a value and drops the one it replaces.
    pub fn insert(&mut self, key: K, value: impl Into<Arc<V>>) {
        self.0.insert(key, value.into());
    }

    /// Removes a value that another table keeps.
    pub fn release(&mut self, key: &K) {
        self.0.remove(key);
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.0.remove(key).map(Arc::unwrap_or_clone)
    }
}
