//! What is counted for an edge.

use alloc::{boxed::Box, format, string::String, vec::Vec};

use serde::{Deserialize, Serialize};
use swarm_abi::{
    hdr::ipproto,
    maps::{RTT_BOUNDS_US, RTT_BUCKETS},
    verdict::DropReason,
};

/// The traffic of an edge in some span of time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// TCP connections that the destination has accepted, and new flows of other protocols.
    pub connections: u64,
    /// Payload from the source.
    pub sent_bytes: u64,
    /// Payload from the destination.
    pub received_bytes: u64,
    /// TCP resets of either side, and ICMP errors that end a flow.
    pub resets: u64,
    /// Retransmitted TCP segments.
    pub retransmissions: u64,
    /// Sum of the samples in `rtt`, in microseconds.
    pub rtt_sum_us: u64,
    /// Samples of the round-trip time: a bucket for each of [`RTT_BOUNDS_US`], and one for longer
    /// times. Empty buckets at the end may be missing.
    pub rtt: Vec<u64>,
    /// Dropped packets by reason.
    pub drops: Vec<DropPackets>,
    /// What policies have said.
    pub verdicts: Vec<VerdictPackets>,
}

/// The packets that were dropped for one reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropPackets {
    /// The name of a [`DropReason`].
    pub reason: String,
    /// How many.
    pub packets: u64,
}

impl DropPackets {
    /// Names the reason as metrics and `drops` do.
    pub fn new(reason: DropReason, packets: u64) -> Self {
        let reason = format!("{reason:?}");
        Self { reason, packets }
    }

    /// The reason's text for operators, or its name if only a later release knows it.
    pub fn description(&self) -> &str {
        let mut all = DropReason::ALL.iter();
        let known = all.find(|it| format!("{it:?}") == self.reason);
        known.map_or(self.reason.as_str(), |it| it.text())
    }
}

/// The packets that have got one verdict of a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerdictPackets {
    /// `allowed`, `audited` or `denied`.
    pub verdict: String,
    /// Whether the policy is that of the source.
    pub is_egress: bool,
    /// The rule that allows them, or empty.
    pub rule: String,
    /// Without such a rule: the labels that make up the policy.
    pub labels: Vec<String>,
    /// Of an allowed TCP connection only the SYN counts, so this is 0 for an older connection.
    pub packets: u64,
}

/// One of the numbers in [`Counts`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Figure {
    Connections,
    SentBytes,
    ReceivedBytes,
    Resets,
    Retransmissions,
    RttSum,
    RttBucket(usize),
    Drop(String),
    /// With no packets.
    Verdict(Box<VerdictPackets>),
}

impl Counts {
    /// Adds others to these.
    pub fn add(&mut self, other: &Self) {
        for (figure, value) in other.figures() {
            self.add_figure(&figure, value);
        }
    }

    /// Whether nothing was counted.
    pub fn is_empty(&self) -> bool {
        self.figures().next().is_none()
    }

    /// The dropped packets of all reasons.
    pub fn dropped(&self) -> u64 {
        sum(self.drops.iter().map(|it| it.packets))
    }

    /// The number of samples of the round-trip time.
    pub fn rtt_samples(&self) -> u64 {
        sum(self.rtt.iter().copied())
    }

    /// The round-trip time that this percentage of the samples stays within, in microseconds. It is
    /// interpolated within its bucket, as Prometheus's `histogram_quantile` does.
    pub fn rtt_percentile(&self, percent: u8) -> Option<u64> {
        let mut rank = u128::from(self.rtt_samples()) * u128::from(percent);
        let mut lower = 0;
        for (index, samples) in self.rtt.iter().enumerate() {
            let upper = RTT_BOUNDS_US.get(index).map_or(lower, |it| u128::from(*it));
            let size = u128::from(*samples) * 100;
            if size > 0 && rank <= size {
                return u64::try_from(lower + (upper - lower) * rank / size).ok();
            }
            (rank, lower) = (rank - size, upper);
        }
        None
    }

    /// Whether the destination has replied, which the ports of a scan do not.
    pub(super) const fn is_answered(&self, protocol: u8) -> bool {
        self.received_bytes > 0 || (protocol == ipproto::TCP && self.connections > 0)
    }

    /// Applies a function to every number.
    pub(super) fn map(&self, change: impl Fn(u64) -> u64) -> Self {
        let mut changed = Self::default();
        for (figure, value) in self.figures() {
            changed.add_figure(&figure, change(value));
        }
        changed
    }

    /// The numbers that are not zero, and all verdicts.
    pub(super) fn figures(&self) -> impl Iterator<Item = (Figure, u64)> {
        let plain = [
            (Figure::Connections, self.connections),
            (Figure::SentBytes, self.sent_bytes),
            (Figure::ReceivedBytes, self.received_bytes),
            (Figure::Resets, self.resets),
            (Figure::Retransmissions, self.retransmissions),
            (Figure::RttSum, self.rtt_sum_us),
        ];
        let buckets = (0..RTT_BUCKETS).map(Figure::RttBucket);
        let buckets = buckets.zip(self.rtt.iter().copied());
        let drops = (self.drops.iter()).map(|it| (Figure::Drop(it.reason.clone()), it.packets));
        let verdicts = self.verdicts.iter().map(|it| {
            let mut verdict = Box::new(it.clone());
            let packets = core::mem::take(&mut verdict.packets);
            (Figure::Verdict(verdict), packets)
        });
        let all = plain.into_iter().chain(buckets).chain(drops);
        all.filter(|(_, value)| *value > 0).chain(verdicts)
    }

    pub(super) fn add_figure(&mut self, figure: &Figure, value: u64) {
        let number = match figure {
            Figure::Connections => &mut self.connections,
            Figure::SentBytes => &mut self.sent_bytes,
            Figure::ReceivedBytes => &mut self.received_bytes,
            Figure::Resets => &mut self.resets,
            Figure::Retransmissions => &mut self.retransmissions,
            Figure::RttSum => &mut self.rtt_sum_us,
            Figure::RttBucket(index) => {
                self.rtt.resize(self.rtt.len().max(index + 1), 0);
                &mut self.rtt[*index]
            }
            Figure::Drop(reason) => {
                let new = || DropPackets {
                    reason: reason.clone(),
                    packets: 0,
                };
                let at = place(&mut self.drops, |it| it.reason == *reason, new);
                &mut self.drops[at].packets
            }
            Figure::Verdict(new) => {
                let is_it = |it: &VerdictPackets| {
                    (&it.verdict, it.is_egress, &it.rule, &it.labels)
                        == (&new.verdict, new.is_egress, &new.rule, &new.labels)
                };
                let at = place(&mut self.verdicts, is_it, || VerdictPackets::clone(new));
                &mut self.verdicts[at].packets
            }
        };
        *number = number.saturating_add(value);
    }
}

/// The index of an item, which is added if it is missing.
pub(super) fn place<T>(
    items: &mut Vec<T>,
    is_it: impl Fn(&T) -> bool,
    new: impl FnOnce() -> T,
) -> usize {
    let found = items.iter().position(is_it);
    found.unwrap_or_else(|| {
        items.push(new());
        items.len() - 1
    })
}

/// The numbers may be those of another node, so they saturate.
fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}
