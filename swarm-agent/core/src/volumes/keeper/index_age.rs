//! The age of the copier's index for a lasting copy. An index trusts the times of files, which can
//! miss a change. So it expires after a week, and with the agent.

use core::time::Duration;

const LIFETIME: Duration = Duration::from_hours(7 * 24);

/// The start of the last pass that has read everything.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IndexAge(Option<Duration>);

impl IndexAge {
    /// The base for a pass that begins now: `base` if the index is trusted, or else 0.
    pub(super) fn checked_base(self, base: u64, now: Duration) -> u64 {
        if self.is_trusted(now) { base } else { 0 }
    }

    /// Notes a pass that has ended well.
    pub(super) fn note_pass(&mut self, began: Duration) {
        if !self.is_trusted(began) {
            self.0 = Some(began);
        }
    }

    fn is_trusted(self, now: Duration) -> bool {
        self.0.is_some_and(|since| now < since + LIFETIME)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn daily_passes_read_everything_at_first_and_then_once_a_week() {
        let mut age = IndexAge::default();
        let is_full = |day: &u64| {
            let now = Duration::from_hours(24 * day);
            let base = age.checked_base(9, now);
            age.note_pass(now);
            base == 0
        };
        assert_eq!((0..16).filter(is_full).collect::<Vec<_>>(), [0, 7, 14]);
    }
}
