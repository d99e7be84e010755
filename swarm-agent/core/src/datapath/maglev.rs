//! Maglev's consistent hashing (Eisenbud et al., NSDI 2016, section 3.4): a table of slots in which
//! every backend has the share of its weight. When a backend is added or removed, few slots change,
//! so few flows move to another backend.

use alloc::{vec, vec::Vec};
use core::cmp::Reverse;

use swarm_model::hash::mix;

/// The table of `size` slots (a prime) for these backends: for each slot the backend's position in
/// `backends`. Empty if there is no backend. Each has a stable number and a weight, in proportion
/// to which it gets slots. The same set in the same order gives the same table anywhere.
pub fn maglev(backends: &[(u64, u32)], size: usize) -> Vec<usize> {
    if backends.is_empty() || size < 2 {
        return Vec::new();
    }
    let weights: Vec<u32> = backends.iter().map(|(_, weight)| *weight).collect();
    let mut quotas = quotas(&weights, size);
    let permutation = |(name, _): &(u64, u32)| Permutation::new(*name, size);
    let mut permutations: Vec<Permutation> = backends.iter().map(permutation).collect();
    let mut table = vec![usize::MAX; size];
    let mut filled = 0;

    // Each backend takes one slot a round, until it has its quota.
    loop {
        for (backend, permutation) in permutations.iter_mut().enumerate() {
            if quotas[backend] == 0 {
                continue;
            }
            let slot = permutation.next_free(&table);
            table[slot] = backend;
            quotas[backend] -= 1;
            filled += 1;
            if filled == size {
                return table;
            }
        }
    }
}

/// The slots of each backend, by the largest remainder method. A backend whose share is less than
/// a slot gets one, so the sum is `size` unless there are more backends than slots.
fn quotas(weights: &[u32], size: usize) -> Vec<usize> {
    let weight = |backend: usize| u64::from(weights[backend].max(1));
    let mut quotas = vec![1; weights.len()];
    let mut open: Vec<usize> = (0..weights.len()).collect();
    open.sort_by_key(|backend| Reverse(weight(*backend)));
    let mut slots = size as u64;
    let mut total: u64 = open.iter().copied().map(weight).sum();
    while let Some(lightest) = open.pop_if(|backend| weight(*backend) * slots < total) {
        total -= weight(lightest);
        slots = slots.saturating_sub(1);
    }
    let whole = |backend: usize| weight(backend) * slots / total;
    let spare = slots - open.iter().copied().map(whole).sum::<u64>();
    open.sort_by_key(|backend| Reverse(weight(*backend) * slots % total));
    for (rank, backend) in (0..).zip(open) {
        quotas[backend] = to_index(whole(backend) + u64::from(rank < spare));
    }
    quotas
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

    fn shares(weights: &[u32]) -> Vec<usize> {
        let backends: Vec<_> = (1..).map(mix).zip(weights.iter().copied()).collect();
        let mut shares = vec![0; weights.len()];
        for backend in maglev(&backends, SIZE) {
            shares[backend] += 1;
        }
        shares
    }

    #[test]
    fn a_backend_gets_slots_by_its_weight() {
        assert_eq!(shares(&[1, 1, 1]), shares(&[7, 7, 7]));
        assert_eq!(shares(&[0, 0, 0]), shares(&[1, 1, 1]));
        assert_eq!(shares(&[1, 1, 3]), [204, 204, 613]);
        assert_eq!(shares(&[100, 1, 1]), [1001, 10, 10]);
        assert_eq!(
            shares(&[100, 99].repeat(7)),
            [&[73; 13][..], &[72]].concat()
        );
    }

    proptest! {
        /// Backends that weigh less than a slot have one, and the others divide the rest.
        #[test]
        fn every_backend_has_the_share_of_its_weight_within_one_slot(
            weights in prop::collection::vec(prop_oneof![1..=100_u32, 1..=2_u32, 99..=100_u32], 1..200),
        ) {
            let shares = shares(&weights);
            let weights: Vec<usize> = weights.iter().map(|weight| *weight as usize).collect();
            let total: usize = weights.iter().sum();
            let minimal = shares.iter().filter(|share| **share == 1).count();
            for (share, weight) in shares.into_iter().zip(weights) {
                let least = (weight * (SIZE - minimal) / total).max(1);
                let fair = least..=(weight * SIZE).div_ceil(total);
                prop_assert!(fair.contains(&share), "{} is not in {:?}", share, fair);
            }
        }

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
