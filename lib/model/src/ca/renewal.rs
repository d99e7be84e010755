//! Certificate renewal: at a random moment between 50 % and 80 % of the lifetime, and early when
//! the issuer or key has to change. Failures are retried with exponential backoff and jitter.

use core::time::Duration;

use crate::{id::Random, time::Timestamp};

/// Shortest pause after a failure.
const RETRY_BASE: Duration = Duration::from_secs(1);
/// The longest random addition to the pause after the first failure; it doubles with each further
/// failure.
const RETRY_FACTOR: Duration = Duration::from_secs(2);
/// The longest random addition to any pause.
const RETRY_MAX: Duration = Duration::from_hours(1);
/// A pause takes at most this part of the remaining lifetime, so that further attempts fit in.
const RETRY_DIVISOR: u32 = 8;
/// When all nodes have to renew at once, they spread their requests over this time.
const JITTER: Duration = Duration::from_millis(500);
/// The shortest time between two renewals, whatever the managers ask for. It is short compared to a
/// rotation of the root.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// The moment of the regular renewal: random, so that nodes do not all renew at once, and early
/// enough to retry after failures.
fn renew_at(not_before: Timestamp, not_after: Timestamp, rng: &mut dyn Random) -> Timestamp {
    let life = u64::try_from(not_after.since(not_before).as_nanos()).unwrap_or(u64::MAX);
    let earliest = life / 2;
    let span = life / 10 * 3;
    not_before + Duration::from_nanos(earliest.saturating_add(rng.below(span)))
}

/// When a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Not before this moment.
    pub not_before: Timestamp,
    /// Not after this moment.
    pub not_after: Timestamp,
}

impl Validity {
    /// Whether it has expired at `now`.
    pub fn expired(self, now: Timestamp) -> bool {
        now > self.not_after
    }

    /// Whether it has begun, and has not expired, at `now`.
    pub fn contains(self, now: Timestamp) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }

    /// The time at which to verify a peer's certificate. One that begins in the future has been
    /// issued all the same, so a clock is or was wrong. It is accepted up to one lifetime early:
    /// with clocks further ahead, its node could not have renewed it.
    pub fn verification_time(self, now: Timestamp) -> Timestamp {
        let is_near = self.not_before.since(now) <= self.not_after.since(self.not_before);
        if is_near {
            now.max(self.not_before)
        } else {
            now
        }
    }
}

/// The next renewal of a node's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renewal {
    validity: Validity,
    due: Timestamp,
    /// Not before this moment.
    earliest: Timestamp,
    /// Whether an early renewal was asked for. Asking again does not shorten the pause after a
    /// failed attempt.
    requested: bool,
    failures: u32,
}

impl Renewal {
    /// Plans the renewal of a certificate that was obtained, or found on disk, at `now`.
    pub fn new(validity: Validity, now: Timestamp, rng: &mut dyn Random) -> Self {
        let due = renew_at(validity.not_before, validity.not_after, rng);
        let earliest = now + MIN_INTERVAL;
        Self {
            validity,
            due: due.max(earliest),
            earliest,
            requested: false,
            failures: 0,
        }
    }

    /// When to renew.
    pub fn due(&self) -> Timestamp {
        self.due
    }

    /// Asks for a renewal soon: the managers want certificates of another issuer, or the key was
    /// stored in plain text. May be called again and again; that does not shorten the pause after a
    /// failure.
    pub fn request_early(&mut self, now: Timestamp, rng: &mut dyn Random) {
        if core::mem::replace(&mut self.requested, true) {
            return;
        }
        let spread = u64::try_from(JITTER.as_nanos()).unwrap_or(u64::MAX);
        let soon = now.max(self.earliest) + Duration::from_nanos(rng.below(spread));
        self.due = self.due.min(soon);
    }

    /// Plans the next attempt after one that failed at `now`.
    pub fn fail(&mut self, now: Timestamp, rng: &mut dyn Random) {
        let doubled = RETRY_FACTOR.saturating_mul(1 << self.failures.min(20));
        let random = u64::try_from(doubled.min(RETRY_MAX).as_nanos()).unwrap_or(u64::MAX);
        let pause = RETRY_BASE + Duration::from_nanos(rng.below(random));
        let left = self.validity.not_after.since(now) / RETRY_DIVISOR;
        self.failures = self.failures.saturating_add(1);
        self.due = now + pause.min(left).max(RETRY_BASE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{SeededRandom, at};

    const HOUR: u64 = 3600;

    fn validity() -> Validity {
        Validity {
            not_before: at(0),
            not_after: at(100 * HOUR),
        }
    }

    #[test]
    fn a_certificate_is_accepted_up_to_a_lifetime_early_and_never_late() {
        let validity = Validity {
            not_before: at(200),
            not_after: at(290),
        };
        let seen = [109, 110, 199, 290, 291].map(|now| {
            let verified = validity.verification_time(at(now));
            (validity.contains(at(now)), validity.contains(verified))
        });
        let (refused, early) = ((false, false), (false, true));
        assert_eq!(seen, [refused, early, early, (true, true), refused]);
    }

    #[test]
    fn renewal_falls_between_half_and_four_fifths_of_life() {
        let mut rng = SeededRandom::new(1);
        let (from, to) = (Timestamp(1_000), Timestamp(11_000));
        for _ in 0..1000 {
            let at = renew_at(from, to, &mut rng).0;
            assert!((6_000..9_000).contains(&at), "{at}");
        }
    }

    #[test]
    fn a_certificate_past_its_moment_is_renewed_soon_but_not_in_a_loop() {
        let mut rng = SeededRandom::new(2);
        let now = at(90 * HOUR);
        let renewal = Renewal::new(validity(), now, &mut rng);
        assert_eq!(renewal.due(), now + MIN_INTERVAL);
        assert!(!validity().expired(at(100 * HOUR)));
        assert!(validity().expired(at(100 * HOUR + 1)));
    }

    #[test]
    fn a_requested_renewal_is_soon_and_failures_lengthen_the_pause() {
        let mut rng = SeededRandom::new(3);
        let now = at(HOUR);
        let mut renewal = Renewal::new(validity(), now, &mut rng);
        assert!(renewal.due() >= at(50 * HOUR));
        renewal.request_early(now, &mut rng);
        assert!(renewal.due() >= now + MIN_INTERVAL, "it is quite new");
        assert!(renewal.due() < now + MIN_INTERVAL + JITTER);
        let mut renewal = Renewal::new(validity(), now, &mut rng);
        let now = now + MIN_INTERVAL;
        renewal.request_early(now, &mut rng);
        assert!(renewal.due() < now + JITTER);
        for failures in 0..12u32 {
            renewal.fail(now, &mut rng);
            let most = RETRY_BASE + (RETRY_FACTOR * (1 << failures)).min(RETRY_MAX);
            assert!(renewal.due() >= now + RETRY_BASE, "{failures}");
            assert!(renewal.due() < now + most, "{failures}");
            let before = renewal;
            renewal.request_early(now, &mut rng);
            assert_eq!(renewal, before, "who is asked again waits no less");
        }
    }

    #[test]
    fn close_to_the_end_the_pauses_are_short() {
        let mut rng = SeededRandom::new(4);
        let now = at(100 * HOUR - 80);
        let mut renewal = Renewal::new(validity(), now, &mut rng);
        for _ in 0..20 {
            renewal.fail(now, &mut rng);
            assert!(renewal.due() <= now + Duration::from_secs(10));
        }
        let late = at(101 * HOUR);
        renewal.fail(late, &mut rng);
        assert_eq!(
            renewal.due(),
            late + RETRY_BASE,
            "expired, but not given up"
        );
    }
}
