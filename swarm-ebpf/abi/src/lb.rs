//! Load balancing: the backend that a Maglev table selects for a flow's hash.

use crate::maps::{MAGLEV_SIZE, MaglevTable};

/// Slot of a Maglev table for a flow's hash: always below [`MAGLEV_SIZE`].
///
/// Multiply and shift instead of a remainder: the verifier can follow the bound.
#[inline(always)]
pub const fn maglev_slot(hash: u32) -> u64 {
    (hash as u64 * MAGLEV_SIZE as u64) >> 32
}

/// Number of the backend for a flow's hash; `None` when the service has none.
pub fn choose(table: &MaglevTable, hash: u32) -> Option<u32> {
    let slot = usize::try_from(maglev_slot(hash)).ok()?;
    table
        .backends
        .get(slot)
        .copied()
        .filter(|backend| *backend != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn slots_cover_the_table() {
        assert_eq!(maglev_slot(0), 0);
        assert_eq!(maglev_slot(u32::MAX), MAGLEV_SIZE as u64 - 1);
    }

    #[test]
    fn an_empty_slot_is_no_backend() {
        let mut table = MaglevTable::default();
        assert_eq!(choose(&table, 7), None);
        table.backends[0] = 9;
        assert_eq!(choose(&table, 7), Some(9));
    }

    proptest! {
        #[test]
        fn a_slot_is_always_inside(hash: u32) {
            prop_assert!(maglev_slot(hash) < MAGLEV_SIZE as u64);
        }
    }
}
