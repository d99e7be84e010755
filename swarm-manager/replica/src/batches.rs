//! Fits the leader's `AppendEntries` requests to the link of a follower. The bandwidth is estimated
//! from the replies. A request carries what the link should take in half a second, but at least one
//! entry, and its timeout grows with its size and with the follower's latency.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use swarm_model::store::size_of;

use crate::{
    timing::{APPEND_TIMEOUT, MAX_BACKOFF},
    types::Types,
};

/// The estimate for a new follower, in bytes per second.
const FIRST_RATE: u32 = 512 << 10;
const MIN_RATE: u32 = 8 << 10;
/// It keeps a request below the receiver's limit for a message.
const MAX_RATE: u32 = 8 << 20;
/// Requests per second on a saturated link.
const BATCHES_PER_SECOND: u32 = 2;
/// How many times longer than estimated a transfer may take.
const TOLERANCE: u32 = 3;

/// The estimated bandwidth to one follower, in bytes per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bandwidth(u32);

impl Default for Bandwidth {
    fn default() -> Self {
        Self(FIRST_RATE)
    }
}

/// A request as it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The approximate size of its entries.
    pub bytes: u32,
    /// How long to wait for its reply.
    pub timeout: Duration,
    /// Whether entries were left out.
    is_cut: bool,
    /// The part of the round trip that is due to the follower's distance and disk.
    latency: Duration,
}

impl Bandwidth {
    /// Drops entries from the end of a request until the link can carry it.
    pub fn fit<C: Types>(self, request: &mut AppendEntriesRequest<C>, latency: Duration) -> Batch {
        let (mut bytes, mut kept) = (0_u32, 0);
        for entry in &request.entries {
            let total = bytes.saturating_add(u32::try_from(size_of(entry)).unwrap_or(u32::MAX));
            if kept > 0 && total > self.batch_bytes() {
                break;
            }
            (bytes, kept) = (total, kept + 1);
        }
        let is_cut = kept < request.entries.len();
        request.entries.truncate(kept);
        Batch {
            bytes,
            timeout: self.timeout(bytes, latency),
            latency,
            is_cut,
        }
    }

    const fn batch_bytes(self) -> u32 {
        self.0 / BATCHES_PER_SECOND
    }

    fn timeout(self, bytes: u32, latency: Duration) -> Duration {
        APPEND_TIMEOUT
            + latency.min(MAX_BACKOFF) * TOLERANCE
            + Duration::from_secs(bytes.into()) * TOLERANCE / self.0
    }

    /// Learns from a request that has had its reply, or its timeout, after this time. One that has
    /// failed sooner says nothing about the link, and neither does a small one that was quick.
    pub fn observe(&mut self, batch: &Batch, took: Duration, has_reply: bool) {
        let on_link = if has_reply {
            took.saturating_sub(batch.latency)
        } else {
            took
        };
        let measured = u128::from(batch.bytes) * 1_000_000 / on_link.as_micros().max(1);
        let measured = u32::try_from(measured).unwrap_or(u32::MAX);
        let is_full = batch.is_cut || batch.bytes >= self.batch_bytes() / 2;
        let rate = match has_reply {
            true if is_full => measured.min(self.0.saturating_mul(4)),
            false if is_full && took >= batch.timeout => measured / 2,
            false if took >= batch.timeout => self.0 / 2,
            true | false => self.0,
        };
        self.0 = rate.clamp(MIN_RATE, MAX_RATE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends 50 MB in entries of one size. Returns the seconds that it takes, and the timeouts.
    fn transfer(link: u32, entry: u32, latency: Duration) -> (u64, u32) {
        let (mut bandwidth, mut left) = (Bandwidth::default(), 50_000_000_u32);
        let (mut time, mut timeouts) = (Duration::ZERO, 0);
        while left > 0 {
            let bytes = (bandwidth.batch_bytes() / entry).max(1) * entry;
            let batch = Batch {
                bytes,
                timeout: bandwidth.timeout(bytes, latency),
                latency,
                is_cut: false,
            };
            let needed =
                latency + Duration::from_millis(20) + Duration::from_secs(bytes.into()) / link;
            let has_reply = needed <= batch.timeout;
            bandwidth.observe(&batch, needed.min(batch.timeout), has_reply);
            time += needed.min(batch.timeout);
            left = left.saturating_sub(if has_reply { bytes } else { 0 });
            timeouts += u32::from(!has_reply);
        }
        (time.as_secs(), timeouts)
    }

    #[test]
    fn a_slow_disk_is_not_taken_for_a_slow_link() {
        let (seconds, timeouts) = transfer(125_000_000, 1000, Duration::from_secs(2));
        assert_eq!((seconds, timeouts), (28, 0));
    }

    #[test]
    fn batches_use_the_link_whatever_its_speed_and_the_size_of_the_entries() {
        for link in [32_000, 250_000, 1_250_000, 125_000_000] {
            for entry in [1000, 100_000, 4 << 20] {
                let (seconds, timeouts) = transfer(link, entry, Duration::ZERO);
                let least = u64::from(50_000_000 / link);
                assert!(
                    seconds <= least + least / 5 + 2,
                    "{link} {entry}: {seconds} s"
                );
                assert!(timeouts <= 2, "{link} {entry}: {timeouts} timeouts");
            }
        }
    }
}
