//! A persistent ordered map: a copy shares its nodes with the original, and a change copies only
//! the path to its key. So a copy takes constant time, and two versions are compared in a time that
//! depends on what differs between them.
//!
//! It is a treap (Seidel and Aragon, 1996): a search tree by key, and a heap by a pseudo-random
//! priority, which keeps its depth logarithmic.

use alloc::{sync::Arc, vec::Vec};
use core::{cmp::Ordering, iter, ptr};

use crate::hash::mix;

type Link<K, V> = Option<Arc<Node<K, V>>>;

#[derive(Clone, Debug)]
struct Node<K, V> {
    key: K,
    value: Arc<V>,
    priority: u64,
    left: Link<K, V>,
    right: Link<K, V>,
}

#[derive(Clone, Debug)]
pub(super) struct SharedMap<K, V> {
    root: Link<K, V>,
    /// The seed of the next priority.
    insertions: u64,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self {
            root: None,
            insertions: 0,
        }
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> SharedMap<K, V> {
    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.node(key).map(|node| &*node.value)
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        self.insertions += 1;
        let known = self.node(&key);
        let new = Node {
            priority: known.map_or_else(|| mix(self.insertions), |node| node.priority),
            key,
            value: Arc::new(value),
            left: None,
            right: None,
        };
        insert(&mut self.root, new);
    }

    pub(super) fn remove(&mut self, key: &K) {
        remove(&mut self.root, key);
    }

    /// The entries in order, from the first one whose key is not skipped.
    pub(super) fn after(&self, is_skipped: impl Fn(&K) -> bool) -> Iter<'_, K, V> {
        let (mut path, mut next) = (Vec::new(), self.root.as_deref());
        while let Some(node) = next {
            if is_skipped(&node.key) {
                next = node.right.as_deref();
            } else {
                path.push(node);
                next = node.left.as_deref();
            }
        }
        Iter { path }
    }

    /// The value here and in `later` of each key at which they differ, in the order of the keys.
    pub(super) fn changes<'a>(
        &'a self,
        later: &'a Self,
    ) -> impl Iterator<Item = (Option<&'a V>, Option<&'a V>)> {
        let (mut old, mut new) = (Walk::of(self), Walk::of(later));
        let unshared = iter::from_fn(move || next_unshared(&mut old, &mut new));
        unshared.filter(|(old, new)| match (old, new) {
            (Some(old), Some(new)) => !ptr::eq(*old, *new) && old != new,
            (None, _) | (_, None) => true,
        })
    }

    fn node(&self, key: &K) -> Option<&Node<K, V>> {
        let mut node = self.root.as_deref()?;
        loop {
            node = match key.cmp(&node.key) {
                Ordering::Less => node.left.as_deref()?,
                Ordering::Equal => return Some(node),
                Ordering::Greater => node.right.as_deref()?,
            };
        }
    }
}

impl<K: Ord, V> Node<K, V> {
    fn child(&mut self, key: &K) -> &mut Link<K, V> {
        if *key < self.key {
            &mut self.left
        } else {
            &mut self.right
        }
    }
}

fn insert<K: Ord + Clone, V: Clone>(link: &mut Link<K, V>, mut new: Node<K, V>) {
    match link {
        Some(node) if node.key == new.key => Arc::make_mut(node).value = new.value,
        Some(node) if node.priority >= new.priority => {
            insert(Arc::make_mut(node).child(&new.key), new);
        }
        Some(_) | None => {
            (new.left, new.right) = split(link.take(), &new.key);
            *link = Some(Arc::new(new));
        }
    }
}

fn remove<K: Ord + Clone, V: Clone>(link: &mut Link<K, V>, key: &K) {
    let Some(node) = link.as_mut().map(Arc::make_mut) else {
        return;
    };
    if node.key == *key {
        *link = join(node.left.take(), node.right.take());
    } else {
        remove(node.child(key), key);
    }
}

/// The nodes below a key, and the others.
fn split<K: Ord + Clone, V: Clone>(link: Link<K, V>, key: &K) -> (Link<K, V>, Link<K, V>) {
    let Some(mut root) = link else {
        return (None, None);
    };
    let node = Arc::make_mut(&mut root);
    let (below, above) = split(node.child(key).take(), key);
    if *key < node.key {
        node.left = above;
        (below, Some(root))
    } else {
        node.right = below;
        (Some(root), above)
    }
}

/// The reverse of [`split`].
fn join<K: Clone, V: Clone>(below: Link<K, V>, above: Link<K, V>) -> Link<K, V> {
    match (below, above) {
        (Some(mut below), Some(above)) if below.priority >= above.priority => {
            let node = Arc::make_mut(&mut below);
            node.right = join(node.right.take(), Some(above));
            Some(below)
        }
        (below @ Some(_), Some(mut above)) => {
            let node = Arc::make_mut(&mut above);
            node.left = join(below, node.left.take());
            Some(above)
        }
        (only, None) | (None, only) => only,
    }
}

/// Entries in the order of their keys.
#[derive(Clone, Debug)]
pub struct Iter<'a, K, V> {
    /// The nodes that are still to come with their right subtrees, the next one last.
    path: Vec<&'a Node<K, V>>,
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        let node = self.path.pop()?;
        let leftmost = iter::successors(node.right.as_deref(), |it| it.left.as_deref());
        self.path.extend(leftmost);
        Some((&node.key, &*node.value))
    }
}

/// A walk in the order of the keys that can pass over whole subtrees.
struct Walk<'a, K, V> {
    /// What comes next, if that is a subtree.
    tree: Option<&'a Node<K, V>>,
    /// What follows it, as in [`Iter`].
    path: Vec<&'a Node<K, V>>,
}

impl<'a, K, V> Walk<'a, K, V> {
    fn of(map: &'a SharedMap<K, V>) -> Self {
        Self {
            tree: map.root.as_deref(),
            path: Vec::new(),
        }
    }

    fn descend(&mut self) {
        self.path.extend(self.tree);
        self.tree = self.tree.and_then(|node| node.left.as_deref());
    }

    fn take_value(&mut self) -> Option<&'a V> {
        let node = self.path.pop()?;
        self.tree = node.right.as_deref();
        Some(&node.value)
    }
}

/// Both values of the next key that is in no shared subtree.
fn next_unshared<'a, K: Ord, V>(
    old: &mut Walk<'a, K, V>,
    new: &mut Walk<'a, K, V>,
) -> Option<(Option<&'a V>, Option<&'a V>)> {
    loop {
        match (old.tree, new.tree) {
            (Some(one), Some(other)) if ptr::eq(one, other) => (old.tree, new.tree) = (None, None),
            // The tree with the higher priority may contain the other one.
            (Some(one), other) if other.is_none_or(|it| it.priority <= one.priority) => {
                old.descend();
            }
            (None, None) => break,
            _ => new.descend(),
        }
    }
    let order = match (old.path.last(), new.path.last()) {
        (Some(one), Some(other)) => one.key.cmp(&other.key),
        (Some(_), None) => Ordering::Less,
        (None, Some(_)) => Ordering::Greater,
        (None, None) => return None,
    };
    Some(match order {
        Ordering::Less => (old.take_value(), None),
        Ordering::Equal => (old.take_value(), new.take_value()),
        Ordering::Greater => (None, new.take_value()),
    })
}

#[cfg(test)]
mod tests {
    use alloc::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn every_version_has_the_entries_of_an_ordinary_map_and_knows_its_changes(
            steps in prop::collection::vec((0..48_u8, prop::option::weighted(0.7, 0..3_u8)), 0..100),
        ) {
            let (mut shared, mut model) = (SharedMap::default(), BTreeMap::new());
            let mut versions = Vec::new();
            for (key, value) in steps {
                if let Some(value) = value {
                    shared.insert(key, value);
                    model.insert(key, value);
                } else {
                    shared.remove(&key);
                    model.remove(&key);
                }
                versions.push((key, shared.clone(), model.clone()));
            }
            for (key, earlier, of_then) in &versions {
                prop_assert!(earlier.after(|it| it < key).eq(of_then.range(key..)));
                prop_assert_eq!(earlier.get(key), of_then.get(key));
                let keys: BTreeSet<_> = of_then.keys().chain(model.keys()).collect();
                let pairs = keys.into_iter().map(|key| (of_then.get(key), model.get(key)));
                prop_assert!(earlier.changes(&shared).eq(pairs.filter(|(old, new)| old != new)));
            }
        }
    }

    #[test]
    fn a_comparison_visits_few_entries_of_a_large_map() {
        let mut before = SharedMap::default();
        (0..20_000).for_each(|key| before.insert(key * 2, key));
        let mut after = before.clone();
        after.insert(10_001, 0);
        after.insert(20_000, 0);
        after.remove(&30_000);
        let (mut old, mut new) = (Walk::of(&before), Walk::of(&after));
        let visited = iter::from_fn(|| next_unshared(&mut old, &mut new)).count();
        assert!(visited < 150, "{visited}");
        assert_eq!(before.changes(&after).count(), 3);
    }
}
