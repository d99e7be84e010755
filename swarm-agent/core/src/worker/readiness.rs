//! Readiness of a task without a health check: it is ready when it listens on the ports that
//! receive connections. The wait has a timeout, because a process may never listen.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use core::{ops::RangeInclusive, time::Duration};

use swarm_model::types::{NodeNetwork, Protocol, Task};

const NO_LISTENER: &str = "no process of the task listens for other hosts on";
/// How long a task may take to listen on its published ports, or on any port if earlier tasks of
/// its service did.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one published port may stay closed after another one has opened. Some services publish
/// ports that they do not use.
const REMAINING_PORTS_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for a task that is not known to be a server.
const UNKNOWN_SERVER_TIMEOUT: Duration = Duration::from_secs(1);
/// After this time the task's status says what it waits for.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// So many consecutive ports are a pool, as for RTP, TURN or passive FTP. A process opens them on
/// demand, so nothing waits for them.
const POOL: usize = 8;
/// Ports or ranges that a message names; the others are counted.
const NAMED: usize = 5;
/// The kernel gives ports from this one on to sockets whose process asks for none. A UDP socket
/// with such a port belongs to a client.
const FIRST_EPHEMERAL: u16 = 32_768;

/// The ports on which processes of a task receive from other hosts.
#[derive(Clone, Copy, Debug)]
pub struct OpenPorts<'p> {
    /// TCP.
    pub tcp: &'p BTreeSet<u16>,
    /// UDP.
    pub udp: &'p BTreeSet<u16>,
}

impl OpenPorts<'_> {
    fn contains(self, protocol: Protocol, port: u16) -> bool {
        match protocol {
            Protocol::Tcp => self.tcp.contains(&port),
            Protocol::Udp => self.udp.contains(&port),
            Protocol::Sctp => false,
        }
    }

    fn has_server(self) -> bool {
        !self.tcp.is_empty() || self.udp.range(..FIRST_EPHEMERAL).next().is_some()
    }
}

/// The ports that a task should listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessCheck {
    /// The published ports of the service outside of pools. If there are none, then any port will
    /// do.
    published: BTreeSet<(Protocol, u16)>,
    /// The pools among the published ports.
    pools: Vec<Run>,
    /// How long to wait for the first port.
    timeout: Duration,
    /// When the first one was seen open, as time since the wait began.
    first: Option<Duration>,
}

/// Consecutive ports.
type Run = (Protocol, RangeInclusive<u16>);

/// The result of a readiness check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The task serves.
    Ready,
    /// It may serve later. The text shows the user what it waits for; it is empty at first.
    NotYet(String),
    /// The wait timed out. The text names the published ports that are closed; it is empty if there
    /// are none.
    TimedOut(String),
}

impl ReadinessCheck {
    /// What to wait for; `None` if no connections are sent to the task, or if its sockets are not
    /// its own.
    pub fn of(task: &Task) -> Option<Self> {
        let on_host = task.spec.node_network == Some(NodeNetwork::Host);
        if task.job_iteration.is_some() || on_host {
            return None;
        }
        let ports = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        let published: BTreeSet<(Protocol, u16)> = ports
            .filter(|port| port.protocol != Protocol::Sctp)
            .map(|port| (port.protocol, port.target_port))
            .collect();
        if published.is_empty() && task.attachments.is_empty() {
            return None;
        }
        let expected = task.serves || !published.is_empty();
        let (pools, others): (Vec<Run>, Vec<Run>) = runs(published)
            .into_iter()
            .partition(|(_, ports)| ports.len() >= POOL);
        let single = |(protocol, ports): Run| ports.map(move |port| (protocol, port));
        Some(Self {
            published: others.into_iter().flat_map(single).collect(),
            pools,
            timeout: if expected {
                LISTEN_TIMEOUT
            } else {
                UNKNOWN_SERVER_TIMEOUT
            },
            first: None,
        })
    }

    /// Checks the ports that are open after this time.
    pub fn check(&mut self, open: OpenPorts<'_>, waited: Duration) -> Readiness {
        let closed: Vec<_> = self
            .published
            .iter()
            .copied()
            .filter(|(protocol, port)| !open.contains(*protocol, *port))
            .collect();
        let some = if self.published.is_empty() {
            let is_open = |(protocol, ports): &Run| {
                *protocol == Protocol::Udp && open.udp.range(ports.clone()).next().is_some()
            };
            open.has_server() || self.pools.iter().any(is_open)
        } else {
            closed.len() < self.published.len()
        };
        if some && closed.is_empty() {
            return Readiness::Ready;
        }
        if some {
            self.first.get_or_insert(waited);
        }
        let end = self.first.map_or(self.timeout, |first| {
            first.saturating_add(REMAINING_PORTS_TIMEOUT)
        });
        let text = if self.published.is_empty() {
            problem(&self.pools)
        } else {
            problem(&runs(closed))
        };
        if waited >= end {
            Readiness::TimedOut(text)
        } else if waited >= REPORT_AFTER && text.is_empty() {
            Readiness::NotYet(format!("{NO_LISTENER} any port, as in earlier tasks"))
        } else if waited >= REPORT_AFTER {
            Readiness::NotYet(text)
        } else {
            Readiness::NotYet(String::new())
        }
    }
}

/// Joins ports, which are in order.
fn runs(ports: impl IntoIterator<Item = (Protocol, u16)>) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (protocol, port) in ports {
        match runs.last_mut() {
            Some((of_run, run))
                if *of_run == protocol && run.end().checked_add(1) == Some(port) =>
            {
                *run = *run.start()..=port;
            }
            Some(_) | None => runs.push((protocol, port..=port)),
        }
    }
    runs
}

fn problem(closed: &[Run]) -> String {
    let name = |(protocol, ports): &Run| match ports.clone().into_inner() {
        (first, last) if first == last => format!("{first}/{protocol}"),
        (first, last) => format!("{first}-{last}/{protocol}"),
    };
    let count = |runs: &[Run]| runs.iter().map(|(_, ports)| ports.len()).sum::<usize>();
    let (named, others) = closed.split_at(closed.len().min(NAMED));
    let names = named.iter().map(name).collect::<Vec<_>>().join(", ");
    match (count(named), count(others)) {
        (0, _) => String::new(),
        (1, _) => format!("{NO_LISTENER} port {names}"),
        (_, 0) => format!("{NO_LISTENER} ports {names}"),
        (_, more) => format!("{NO_LISTENER} ports {names} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::types::{Attachment, Endpoint, Version};

    use super::*;
    use crate::fixtures::{port, task};

    fn published(targets: &[u16]) -> Task {
        let ports = targets.iter().map(|target| port(8080, *target)).collect();
        Task {
            endpoint: Some(Endpoint {
                ports,
                ..Endpoint::default()
            }),
            ..task("t")
        }
    }

    fn on_network(serves: bool) -> Task {
        Task {
            attachments: [Attachment::default()].into(),
            serves,
            ..task("t")
        }
    }

    /// The results of checks at these moments, in milliseconds, with these open TCP ports.
    fn polls(task: &Task, polls: &[(u64, &[u16])]) -> Vec<String> {
        let mut listening = ReadinessCheck::of(task).unwrap();
        let check = |(at, tcp): &(u64, &[u16])| {
            let (tcp, udp) = (tcp.iter().copied().collect(), BTreeSet::new());
            let open = OpenPorts {
                tcp: &tcp,
                udp: &udp,
            };
            match listening.check(open, Duration::from_millis(*at)) {
                Readiness::Ready => "serves".into(),
                Readiness::NotYet(text) => format!("waits {text}"),
                Readiness::TimedOut(text) => format!("too late {text}"),
            }
        };
        polls.iter().map(check).collect()
    }

    #[test]
    fn a_published_service_serves_once_its_ports_are_open() {
        let one = published(&[80]);
        let found = polls(&one, &[(0, &[]), (900, &[22]), (1000, &[80])]);
        assert_eq!(found, ["waits ", "waits ", "serves"]);
        let two = published(&[80, 443]);
        let found = polls(&two, &[(4000, &[80]), (4100, &[80, 443])]);
        assert_eq!(found, ["waits ", "serves"]);
    }

    #[test]
    fn ports_that_stay_closed_are_named_and_waited_for_only_so_long() {
        let found = polls(
            &published(&[80]),
            &[(4999, &[]), (29_999, &[]), (30_000, &[])],
        );
        let text = "no process of the task listens for other hosts on port 80/tcp";
        let expected = [
            "waits ".into(),
            format!("waits {text}"),
            format!("too late {text}"),
        ];
        assert_eq!(found, expected);
        let three = published(&[80, 81, 82]);
        let found = polls(&three, &[(1000, &[80]), (3999, &[80]), (4000, &[80])]);
        let text = "no process of the task listens for other hosts on ports 81-82/tcp";
        assert_eq!(
            found,
            ["waits ".into(), "waits ".into(), format!("too late {text}")]
        );
    }

    #[test]
    fn a_range_whose_ports_are_opened_on_demand_is_not_waited_for() {
        let range: Vec<u16> = (10_000..=20_000).collect();
        let sip = published(&[&[5060][..], &range].concat());
        assert_eq!(polls(&sip, &[(0, &[5060])]), ["serves"]);
        let found = polls(&sip, &[(30_000, &[10_000])]);
        assert_eq!(found, [format!("too late {NO_LISTENER} port 5060/tcp")]);
        let only_range = published(&range);
        assert_eq!(polls(&only_range, &[(0, &[10_002])]), ["serves"]);
        let found = polls(&only_range, &[(30_000, &[])]);
        assert_eq!(
            found,
            [format!("too late {NO_LISTENER} ports 10000-20000/tcp")]
        );
    }

    #[test]
    fn a_long_list_of_closed_ports_is_shortened() {
        let even: Vec<u16> = (2..=2_000).step_by(2).collect();
        let text = "ports 2/tcp, 4/tcp, 6/tcp, 8/tcp, 10/tcp and 995 more";
        let found = polls(&published(&even), &[(30_000, &[])]);
        assert_eq!(found, [format!("too late {NO_LISTENER} {text}")]);
    }

    #[test]
    fn without_published_ports_any_port_will_do_and_a_worker_is_hardly_held_up() {
        let found = polls(&on_network(false), &[(0, &[]), (999, &[]), (1000, &[])]);
        assert_eq!(found, ["waits ", "waits ", "too late "]);
        let found = polls(&on_network(false), &[(0, &[]), (500, &[6379])]);
        assert_eq!(found, ["waits ", "serves"]);
        let found = polls(&on_network(true), &[(20_000, &[]), (20_100, &[6379])]);
        let text =
            "no process of the task listens for other hosts on any port, as in earlier tasks";
        assert_eq!(found, [format!("waits {text}"), "serves".into()]);
    }

    #[test]
    fn a_socket_of_a_udp_client_is_no_server() {
        for (port, check) in [
            (53, Readiness::Ready),
            (40_000, Readiness::NotYet(String::new())),
        ] {
            let (tcp, udp) = (BTreeSet::new(), BTreeSet::from([port]));
            let open = OpenPorts {
                tcp: &tcp,
                udp: &udp,
            };
            let mut listening = ReadinessCheck::of(&on_network(false)).unwrap();
            assert_eq!(listening.check(open, Duration::ZERO), check, "{port}");
        }
    }

    #[test]
    fn nothing_is_waited_for_where_no_connections_are_sent() {
        assert_eq!(ReadinessCheck::of(&task("t")), None);
        let job = Task {
            job_iteration: Some(Version(1)),
            ..on_network(false)
        };
        assert_eq!(ReadinessCheck::of(&job), None);
        let mut on_host = published(&[80]);
        on_host.spec.node_network = Some(NodeNetwork::Host);
        assert_eq!(
            ReadinessCheck::of(&on_host),
            None,
            "sockets of the whole node"
        );
    }
}
