//! Numbers that stand for long names in map keys. A number is a hash of the name; if two hashes are
//! equal, one name gets the next free number. The same set of names gives the same numbers on every
//! node and after every restart, so they need not be stored.

use alloc::{collections::BTreeMap, vec::Vec};
use core::ops::RangeInclusive;

use swarm_abi::allow_list::FIRST_RESERVED_LIST;

/// A number above zero for each name. A name keeps its number while others come and go, unless two
/// hashes are equal.
pub(super) fn numbers<N: Ord + Clone>(
    names: impl IntoIterator<Item = (N, u64)>,
) -> BTreeMap<N, u32> {
    numbers_in(ALL, names)
}

/// The same with numbers of a range, which has to be much larger than the set of names.
pub(super) fn numbers_in<N: Ord + Clone>(
    range: RangeInclusive<u32>,
    names: impl IntoIterator<Item = (N, u64)>,
) -> BTreeMap<N, u32> {
    let mut numbering = Numbering::new(range);
    for (name, hash) in names {
        numbering.insert(name, hash);
    }
    numbering.numbers
}

const ALL: RangeInclusive<u32> = 1..=u32::MAX;

/// The numbers of names that come and go. Of two names that want a number, the lower one gets it,
/// so the order in which they came does not matter (Amble and Knuth, "Ordered hash tables", 1974).
#[derive(Debug)]
pub(super) struct Numbering<N> {
    range: RangeInclusive<u32>,
    numbers: BTreeMap<N, u32>,
    /// By number, each with the number that its hash gives.
    names: BTreeMap<u32, (N, u32)>,
}

impl<N> Default for Numbering<N> {
    fn default() -> Self {
        Self::new(ALL)
    }
}

impl<N> Numbering<N> {
    const fn new(range: RangeInclusive<u32>) -> Self {
        Self {
            range,
            numbers: BTreeMap::new(),
            names: BTreeMap::new(),
        }
    }
}

impl<N: Ord + Clone> Numbering<N> {
    pub(super) fn number(&self, name: &N) -> Option<u32> {
        self.numbers.get(name).copied()
    }

    pub(super) fn name(&self, number: u32) -> Option<&N> {
        self.names.get(&number).map(|(name, _)| name)
    }

    /// Adds a name, unless it is there. Returns the numbers that have another name now.
    pub(super) fn insert(&mut self, name: N, hash: u64) -> Vec<u32> {
        if self.numbers.contains_key(&name) {
            return Vec::new();
        }
        let (first, last) = (*self.range.start(), *self.range.end());
        let bits = u32::try_from(swarm_model::hash::mix(hash) >> 32).unwrap_or_default();
        self.place((
            name,
            first + bits.saturating_sub(first) % (last - first + 1),
        ))
    }

    /// Removes a name. Returns the numbers that may have another name now, or none.
    pub(super) fn remove(&mut self, name: &N) -> Vec<u32> {
        let Some(mut number) = self.numbers.remove(name) else {
            return Vec::new();
        };
        // The names that follow it without a gap may have made room for it.
        let (mut changed, mut run) = (Vec::new(), Vec::new());
        while let Some(entry) = self.names.remove(&number) {
            changed.push(number);
            run.push(entry);
            number = self.next(number);
        }
        for entry in run.into_iter().skip(1) {
            self.place(entry);
        }
        changed
    }

    fn place(&mut self, mut entry: (N, u32)) -> Vec<u32> {
        let (mut changed, mut number) = (Vec::new(), entry.1);
        loop {
            if self.name(number).is_none_or(|other| entry.0 < *other) {
                changed.push(number);
                self.numbers.insert(entry.0.clone(), number);
                match self.names.insert(number, entry) {
                    Some(displaced) => entry = displaced,
                    None => return changed,
                }
            }
            number = self.next(number);
        }
    }

    fn next(&self, number: u32) -> u32 {
        if number == *self.range.end() {
            *self.range.start()
        } else {
            number + 1
        }
    }
}

/// The numbers of lists in the tries `allowed` and `policy_ranges`.
pub(super) const LISTS: RangeInclusive<u32> = 1..=FIRST_RESERVED_LIST - 1;

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// The numbers of every release: in the order of the names, each takes the next free one.
    fn in_order(names: &BTreeSet<u64>, count: u32) -> BTreeMap<u32, u64> {
        let mut taken = BTreeMap::new();
        for name in names {
            let bits = u32::try_from(swarm_model::hash::mix(*name) >> 32).unwrap();
            let mut wanted = (0..count).map(|step| 1 + ((bits - 1) % count + step) % count);
            taken.insert(wanted.find(|it| !taken.contains_key(it)).unwrap(), *name);
        }
        taken
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn colliding_names_get_the_same_numbers_in_whatever_order_they_come_and_go(
            steps in prop::collection::vec(1..15_u64, 1..60),
        ) {
            let (mut numbering, mut names) = (Numbering::new(1..=16), BTreeSet::new());
            for name in steps {
                let before = in_order(&names, 16);
                let changed = if names.remove(&name) {
                    numbering.remove(&name)
                } else {
                    names.insert(name);
                    numbering.insert(name, name)
                };
                let after = in_order(&names, 16);
                for number in 1..=16 {
                    prop_assert_eq!(numbering.name(number), after.get(&number));
                    prop_assert!(before.get(&number) == after.get(&number) || changed.contains(&number));
                }
                prop_assert!(after.iter().all(|(number, name)| numbering.number(name) == Some(*number)));
            }
        }
    }

    #[test]
    fn equal_hashes_get_different_numbers_above_zero() {
        let found = numbers([("a", 7), ("b", 7), ("c", 7)]);
        let distinct: BTreeSet<u32> = found.values().copied().collect();
        assert_eq!(distinct.len(), 3);
        assert!(!distinct.contains(&0));
    }

    #[test]
    fn a_name_keeps_its_number_when_others_go() {
        let all = numbers((0u64..1000).map(|name| (name, name)));
        let some = numbers((0u64..1000).step_by(3).map(|name| (name, name)));
        assert!(
            some.iter()
                .all(|(name, number)| all.get(name) == Some(number))
        );
    }
}
