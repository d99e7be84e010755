//! Debounces a node's reports of the ports that its host processes have bound. A report is written
//! to Raft and concerns every node, so a process that restarts every few seconds, or opens
//! thousands of ports, must not cause one each time.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{time::Timestamp, types::HeldPort};

/// How long a port must be bound before it is reported.
const BOUND_DEBOUNCE: Duration = Duration::from_secs(2);
/// How long a port must be free before that is reported: longer than most processes take to
/// restart.
const FREED_DEBOUNCE: Duration = Duration::from_secs(10);
/// Shortest time between two reports.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// Most ports that are reported, the lowest ones.
const MAX_PORTS: usize = 256;

/// What is known of a port.
#[derive(Clone, Copy, Debug)]
struct Seen {
    first: Timestamp,
    last: Timestamp,
}

/// The recently bound ports, and the last report.
#[derive(Debug, Default)]
pub struct HostPortReporter {
    seen: BTreeMap<HeldPort, Seen>,
    reported: Vec<HeldPort>,
    reported_at: Option<Timestamp>,
}

impl HostPortReporter {
    /// Takes the ports that are bound now. Returns the new report, if one is due.
    pub fn observe(&mut self, held: &BTreeSet<HeldPort>, now: Timestamp) -> Option<Vec<HeldPort>> {
        for port in held {
            let seen = self.seen.entry(*port).or_insert(Seen {
                first: now,
                last: now,
            });
            seen.last = now;
        }
        self.seen
            .retain(|_port, seen| now.since(seen.last) < FREED_DEBOUNCE);
        // Nothing is known before the first scan, so its result is reported immediately.
        let is_first = self.reported_at.is_none();
        let settled = self.seen.iter();
        let settled: Vec<HeldPort> = settled
            .filter(|(_port, seen)| is_first || seen.last.since(seen.first) >= BOUND_DEBOUNCE)
            .map(|(port, _seen)| *port)
            .take(MAX_PORTS)
            .collect();
        let is_early = self
            .reported_at
            .is_some_and(|at| now.since(at) < MIN_INTERVAL);
        if !is_first && (is_early || settled == self.reported) {
            return None;
        }
        self.reported_at = Some(now);
        self.reported.clone_from(&settled);
        Some(settled)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use swarm_model::types::Protocol;

    use super::*;
    use crate::fixtures::at;

    fn ports(numbers: &[u16]) -> BTreeSet<HeldPort> {
        let port = |number: &u16| HeldPort {
            port: *number,
            protocol: Protocol::Tcp,
        };
        numbers.iter().map(port).collect()
    }

    /// At which second of a series of scans something is reported, and what.
    fn reported(course: impl Fn(u64) -> BTreeSet<HeldPort>, seconds: u64) -> Vec<(u64, Vec<u16>)> {
        let mut reports = HostPortReporter::default();
        let polls = (0..seconds).step_by(2);
        polls
            .filter_map(|second| {
                let reported = reports.observe(&course(second), at(second))?;
                Some((second, reported.iter().map(|held| held.port).collect()))
            })
            .collect()
    }

    #[test]
    fn a_port_is_reported_when_a_process_keeps_it_and_when_it_is_free_again() {
        let course = |second| match second {
            20..40 => ports(&[22, 8080]),
            _ => ports(&[22]),
        };
        let expected = [(0, vec![22]), (22, vec![22, 8080]), (48, vec![22])];
        assert_eq!(reported(course, 100), expected);
    }

    #[test]
    fn a_process_that_restarts_again_and_again_is_reported_once() {
        let course = |second: u64| ports(if second % 8 < 4 { &[8080] } else { &[] });
        assert_eq!(reported(course, 600), [(0, vec![8080])]);
    }

    #[test]
    fn a_port_that_is_used_for_a_moment_is_not_reported() {
        let course = |second| ports(if second == 6 { &[5353] } else { &[] });
        assert_eq!(reported(course, 100), [(0, Vec::new())]);
    }

    #[test]
    fn reports_are_few_and_short_whatever_happens_on_the_node() {
        let course = |second: u64| {
            let first = u16::try_from(1000 + second * 10).unwrap();
            ports(&(first..first + 1000).collect::<Vec<_>>())
        };
        let reported = reported(course, 600);
        assert!(
            reported.len() <= 61,
            "{} reports in ten minutes",
            reported.len()
        );
        assert!(reported.iter().all(|(_, ports)| ports.len() <= MAX_PORTS));
    }
}
