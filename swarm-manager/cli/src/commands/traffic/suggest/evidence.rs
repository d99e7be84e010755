//! Whether the counts of an edge show that a port was used, or only tried.

use swarm_api::traffic::matrix::Edge;

/// A peer that has failed at this many ports of one destination is scanning it.
const FAILED_PORTS: usize = 3;
/// So is one that has tried this many without a sign of use.
const UNUSED_PORTS: usize = 16;

/// What is known of the traffic to one port, from the least to the best reason for a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    /// It was refused, dropped, or never accepted.
    Failed,
    /// A scan of an open port looks the same: a connection on which the client sent nothing, or
    /// datagrams without a reply.
    Unclear,
    /// The client's data has arrived.
    Used,
}

impl Evidence {
    /// Bytes are payload, and a TCP connection counts at its SYN+ACK. One that is older than the
    /// window has bytes only.
    pub(super) fn of(edge: &Edge) -> Self {
        let (has_sent, has_received) = (edge.sent_bytes > 0, edge.received_bytes > 0);
        let has_errors = edge.resets > 0 || edge.dropped > 0;
        if has_sent && has_received {
            return Self::Used;
        }
        if edge.protocol == "tcp" {
            let is_accepted = edge.connections > 0 || has_received || (has_sent && !has_errors);
            return match (is_accepted, has_sent) {
                (true, true) => Self::Used,
                (true, false) => Self::Unclear,
                (false, _) => Self::Failed,
            };
        }
        if has_errors {
            Self::Failed
        } else {
            Self::Unclear
        }
    }
}

/// The ports of one destination that a peer has tried and not used.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Attempts {
    failed: usize,
    unused: usize,
    /// They were more than the matrix keeps apart.
    has_other_ports: bool,
}

impl Attempts {
    pub(super) fn add(&mut self, evidence: Evidence) {
        self.failed += usize::from(evidence == Evidence::Failed);
        self.unused += usize::from(evidence != Evidence::Used);
    }

    pub(super) const fn add_other_ports(&mut self) {
        self.has_other_ports = true;
    }

    pub(super) const fn is_scan(self) -> bool {
        self.has_other_ports || self.failed >= FAILED_PORTS || self.unused >= UNUSED_PORTS
    }
}
