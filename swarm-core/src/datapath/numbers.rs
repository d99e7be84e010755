//! Numbers that stand for long names in map keys. A number is a hash of the name; if two hashes are
//! equal, one name gets the next free number. The same set of names gives the same numbers on every
//! node and after every restart, so they need not be stored.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::ops::RangeInclusive;

use swarm_common::allow_list::ROUTED_SUBNETS;

/// A number above zero for each name. A name keeps its number while others come and go, unless two
/// hashes are equal.
pub fn numbers<N: Ord + Clone>(names: impl IntoIterator<Item = (N, u64)>) -> BTreeMap<N, u32> {
    numbers_in(1..=u32::MAX, names)
}

/// The same with numbers of a range, which has to be much larger than the set of names.
pub(super) fn numbers_in<N: Ord + Clone>(
    range: RangeInclusive<u32>,
    names: impl IntoIterator<Item = (N, u64)>,
) -> BTreeMap<N, u32> {
    let (first, last) = range.into_inner();
    let mut sorted: Vec<(N, u64)> = names.into_iter().collect();
    sorted.sort();
    let mut taken = BTreeSet::new();
    let mut numbered = BTreeMap::new();
    for (name, hash) in sorted {
        if numbered.contains_key(&name) {
            continue;
        }
        let bits = u32::try_from(crate::hash::mix(hash) >> 32).unwrap_or_default();
        let mut number = first + bits.saturating_sub(first) % (last - first + 1);
        while !taken.insert(number) {
            number = if number == last { first } else { number + 1 };
        }
        numbered.insert(name, number);
    }
    numbered
}

/// The numbers of lists in the tries `allowed` and `policy_ranges`.
pub(super) const LISTS: RangeInclusive<u32> = 1..=ROUTED_SUBNETS - 1;

#[cfg(test)]
mod tests {
    use super::*;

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
