//! Maglev's consistent hashing (Eisenbud et al., NSDI 2016, section 3.4): a table of slots in which
//! every backend has nearly the same share. When a backend is added or removed, few slots change,
//! so few flows move to another backend.

use alloc::{vec, vec::Vec};

use crate::hash::mix;

/// The table of `size` slots (a prime) for these backends: for each slot the backend's position in
/// `backends`. Empty if there is no backend. Each has a stable number and a weight, in proportion
/// to which it gets slots. The same set in the same order gives the same table anywhere.
pub fn maglev(backends: &[(u64, u32)], size: usize) -> Vec<usize> {
    if backends.is_empty() || size < 2 {
        return Vec::new();
    }
    // Equal weights are no weights: the table does not change.
    let unit = backends
        .iter()
        .fold(0, |unit, (_, weight)| gcd(unit, *weight));
    let turns = |weight: u32| weight.max(1) / unit.max(1);
    let mut permutations: Vec<(Permutation, u32)> = backends
        .iter()
        .map(|(name, weight)| (Permutation::new(*name, size), turns(*weight)))
        .collect();
    let mut table = vec![usize::MAX; size];
    let mut filled = 0;
    loop {
        for (backend, (permutation, turns)) in permutations.iter_mut().enumerate() {
            for _ in 0..*turns {
                let slot = permutation.next_free(&table);
                table[slot] = backend;
                filled += 1;
                if filled == size {
                    return table;
                }
            }
        }
    }
}

/// The greatest common divisor (Euclid).
const fn gcd(one: u32, other: u32) -> u32 {
    let (mut one, mut other) = (one, other);
    while other != 0 {
        (one, other) = (other, one % other);
    }
    one
}

/// The order in which a backend takes slots. The sequence offset, offset + skip, ... modulo a prime
/// visits every slot once.
struct Permutation {
    next: usize,
    skip: usize,
    size: usize,
}

impl Permutation {
    fn new(name: u64, size: usize) -> Self {
        let size_u64 = size as u64;
        let offset = mix(name ^ 0x9e37_79b9_7f4a_7c15) % size_u64;
        let skip = mix(name ^ 0xc2b2_ae3d_27d4_eb4f) % (size_u64 - 1) + 1;
        Self {
            next: to_index(offset),
            skip: to_index(skip),
            size,
        }
    }

    fn next_free(&mut self, table: &[usize]) -> usize {
        loop {
            let slot = self.next;
            self.next = (self.next + self.skip) % self.size;
            if table[slot] == usize::MAX {
                return slot;
            }
        }
    }
}

/// A value below a table's size.
fn to_index(value: u64) -> usize {
    usize::try_from(value).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const SIZE: usize = 1021;

    #[test]
    fn no_backend_gives_no_table() {
        assert!(maglev(&[], SIZE).is_empty());
    }

    fn equal(names: &[u64]) -> Vec<usize> {
        let backends: Vec<_> = names.iter().map(|name| (*name, 1)).collect();
        maglev(&backends, SIZE)
    }

    #[test]
    fn a_backend_gets_slots_by_its_weight() {
        let share = |weights: [u32; 3]| {
            let backends: Vec<_> = (1..).map(mix).zip(weights).collect();
            let table = maglev(&backends, SIZE);
            [0, 1, 2].map(|backend| table.iter().filter(|slot| **slot == backend).count())
        };
        assert_eq!(share([1, 1, 1]), share([7, 7, 7]));
        assert_eq!(share([0, 0, 0]), share([1, 1, 1]));
        assert_eq!(share([1, 1, 3]), [205, 204, 612]);
        assert_eq!(share([100, 1, 1]), [1001, 10, 10]);
    }

    proptest! {
        #[test]
        fn every_slot_is_filled_and_shares_are_nearly_equal(names in backends(1..40)) {
            let table = equal(&names);
            prop_assert_eq!(table.len(), SIZE);
            for backend in 0..names.len() {
                let share = table.iter().filter(|slot| **slot == backend).count();
                let fair = SIZE / names.len();
                prop_assert!(share.abs_diff(fair) <= 1, "{} of {}", share, fair);
            }
        }
    }

    /// Two backends whose permutations have the same step follow each other, and then up to half of
    /// the slots change. One in a thousand pairs is like that, so the average over many sets
    /// counts. The paper measures a few percent.
    #[test]
    fn few_flows_of_other_backends_move_when_one_goes() {
        const SETS: u64 = 200;
        let moved = |set: u64| {
            let names: Vec<u64> = (0..2 + set % 18).map(|at| mix((set << 8) | at)).collect();
            let (gone, left) = names.split_first().unwrap();
            let before = equal(&names).into_iter().map(|slot| names[slot]);
            let after = equal(left).into_iter().map(|slot| left[slot]);
            let others = before.zip(after).filter(|(old, _)| old != gone);
            others.filter(|(old, new)| old != new).count()
        };
        let moved: usize = (0..SETS).map(moved).sum();
        let slots = SIZE * to_index(SETS);
        assert!(moved * 25 <= slots, "{moved} of {slots} slots moved");
    }

    fn backends(count: core::ops::Range<usize>) -> impl Strategy<Value = Vec<u64>> {
        prop::collection::btree_set(any::<u64>(), count)
            .prop_map(|set: BTreeSet<u64>| set.into_iter().collect())
    }
}
