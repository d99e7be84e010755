//! Batching of agents' reports. One transaction carries the reports of many nodes, so ten thousand
//! starting tasks cost a few writes. After an idle period a short burst is written immediately, as
//! many reports as a starting task makes; then batches are written every 100 ms. Heartbeats are
//! never written.

use alloc::{collections::BTreeMap, vec::Vec};
use core::{net::IpAddr, time::Duration};

use swarm_model::{
    assignments::AttachRequest,
    error::ControlError,
    id::{NodeId, TaskId},
    store::{Draft, Store, Transaction},
    time::Timestamp,
    types::{Node, NodeDescription, TaskStatus},
    volumes::VolumeReport,
};

use super::{
    Leader, Left, Machine, Opening, SessionId, attach, claims, duplicates, report_limits, session,
    task_status,
};
use crate::{scheduler, volumes};

/// Time between two writes of reports while there are many.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// Writes that may follow each other without a pause after a quiet time.
const BURST: u32 = 5;
/// Most tasks in one report. Reports are not split between transactions, so this bounds the size of
/// a transaction.
const MAX_TASKS: usize = 256;

/// A message of an agent that may change the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// The agent opened a session.
    Registered {
        /// The new session, which replaces an older one of the node.
        session: SessionId,
        /// The host.
        description: NodeDescription,
        /// The address that the agent connects from.
        addr: Option<IpAddr>,
        /// The address of its data path.
        data_path_addr: Option<IpAddr>,
        /// See [`Opening::relay`].
        relay: Option<NodeId>,
    },
    /// The agent's session ended, see [`Leader::close_session`].
    Left(Left),
    /// The description of the host changed.
    Described(NodeDescription),
    /// States of tasks, see [`Report::tasks`].
    Tasks(Vec<(TaskId, TaskStatus)>),
    /// The networks of a standalone container. As a report it never races with the allocator.
    Attach(AttachRequest),
    /// A fact about a volume on the node's disk.
    Volume(VolumeReport),
}

impl Report {
    /// States of any number of tasks, as reports of bounded size.
    pub fn tasks(mut statuses: Vec<(TaskId, TaskStatus)>) -> impl Iterator<Item = Self> {
        core::iter::from_fn(move || {
            let rest = statuses.split_off(statuses.len().min(MAX_TASKS));
            let part = core::mem::replace(&mut statuses, rest);
            (!part.is_empty()).then_some(Self::Tasks(part))
        })
    }
}

/// Rate limit for writes of reports: a token bucket that gains one token every 100 ms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pace {
    /// When the bucket is full again.
    full: Option<Timestamp>,
}

impl Pace {
    /// When to write the reports that wait.
    pub fn due(&self, now: Timestamp) -> Timestamp {
        let one_left = BATCH_INTERVAL * (BURST - 1);
        now + self.missing(now).saturating_sub(one_left)
    }

    /// Notes that reports were written.
    pub fn written(&mut self, now: Timestamp) {
        self.full = Some(now + self.missing(now) + BATCH_INTERVAL);
    }

    /// The time until the bucket is full.
    fn missing(&self, now: Timestamp) -> Duration {
        let missing = self.full.map_or(Duration::ZERO, |full| full.since(now));
        // More tokens than the bucket holds are missing only if the clock was set back.
        if missing > BATCH_INTERVAL * BURST {
            Duration::ZERO
        } else {
            missing
        }
    }
}

/// One transaction for the first of the reports that wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decided {
    /// The transaction to propose; may be empty.
    pub transaction: Transaction,
    /// The outcome of each report in the transaction, in order. Further reports did not fit and
    /// have to wait.
    pub outcomes: Vec<Result<(), ControlError>>,
    /// Sessions that begin when the transaction is committed, see [`Leader::open_sessions`].
    pub sessions: BTreeMap<NodeId, Opening>,
}

impl Leader {
    /// Decides on reports in the order of their arrival. If the transaction is refused, call it
    /// again with the same reports.
    pub fn decide_reports<'r>(
        &self,
        store: &Store,
        reports: impl Iterator<Item = (&'r NodeId, &'r Report)>,
        now: Timestamp,
    ) -> Decided {
        let mut draft = Draft::with_capacity(store, now, self.capacity);
        let (mut outcomes, mut sessions) = (Vec::new(), BTreeMap::new());
        for (node, report) in reports {
            if draft.is_full() {
                break;
            }
            outcomes.push(self.decide_report(&mut draft, &mut sessions, node, report));
        }
        Decided {
            transaction: draft.into_transaction(),
            outcomes,
            sessions,
        }
    }

    /// Opens the sessions of registrations whose transaction was committed.
    pub fn open_sessions(
        &mut self,
        store: &Store,
        sessions: BTreeMap<NodeId, Opening>,
        uptime: Duration,
    ) {
        for (node, opening) in sessions {
            self.open_session(store, &node, opening, uptime);
        }
    }

    fn decide_report(
        &self,
        draft: &mut Draft<'_>,
        sessions: &mut BTreeMap<NodeId, Opening>,
        node: &NodeId,
        report: &Report,
    ) -> Result<(), ControlError> {
        let stored = draft.node(node);
        match report {
            Report::Registered {
                session,
                description,
                addr,
                data_path_addr,
                relay,
            } => {
                let stored = session::find(stored, node)?;
                // Two machines may have been admitted while the node was down.
                let machine = Machine::new(description, *data_path_addr);
                if sessions.contains_key(node) && machine.differs_from(stored) {
                    return Err(duplicates::undecided(stored));
                }
                let ready = session::registered(stored, *addr, *data_path_addr, draft.now());
                let description = storable(draft, &ready, description)?;
                claims::check_family(draft, stored, *data_path_addr)?;
                claims::check_address(draft, stored, *data_path_addr)?;
                draft.put_node(described(&ready, description));
                let opening = Opening {
                    session: session.clone(),
                    relay: relay.clone(),
                };
                sessions.insert(node.clone(), opening);
            }
            Report::Left(why) => {
                let gone = self.session(node).is_none() && !sessions.contains_key(node);
                if let Some(stored) = stored.filter(|_| gone) {
                    draft.put_node(session::left(stored, *why, draft.now()));
                }
            }
            Report::Described(description) => {
                // A registration overtakes the reports from before a reboot.
                let machine = Machine::new(description, None);
                if let Some(stored) = stored.filter(|it| !machine.differs_from(it)) {
                    let described = described(stored, storable(draft, stored, description)?);
                    draft.put_node(described);
                }
            }
            Report::Tasks(statuses) => {
                for (id, status) in statuses {
                    task_status::take_status(draft, node, id, status.clone());
                    scheduler::excuse_failed_start(draft, &self.placements, id);
                }
            }
            Report::Attach(request) => attach::decide(draft, node, request)?,
            Report::Volume(report) if report.fact.is_of_standby() => {
                volumes::standby::take_report(draft, node, report);
            }
            Report::Volume(report) => volumes::take_report(draft, node, report),
        }
        Ok(())
    }
}

/// The description within the limits of a report, and without the tunnel keys of other nodes.
fn storable(
    draft: &Draft<'_>,
    node: &Node,
    given: &NodeDescription,
) -> Result<NodeDescription, ControlError> {
    let mut stored = report_limits::description(given)?;
    (stored.tunnel_keys).retain(|key| !claims::is_foreign_key(draft, node, key));
    Ok(stored)
}

fn described(node: &Node, description: NodeDescription) -> Node {
    Node {
        description: Some(description),
        ..node.clone()
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::types::{NodeState, TaskState};

    use super::*;
    use crate::{
        fixtures::{id, service_spec},
        testing::Cluster,
    };

    fn registered(name: &str) -> Report {
        Report::Registered {
            session: SessionId(name.into()),
            description: NodeDescription::default(),
            addr: None,
            data_path_addr: None,
            relay: None,
        }
    }

    fn decide(cluster: &mut Cluster, reports: &[(NodeId, Report)]) -> Decided {
        let reports = reports.iter().map(|(node, report)| (node, report));
        cluster
            .leader
            .decide_reports(&cluster.store, reports, cluster.now)
    }

    #[test]
    fn reports_of_many_nodes_are_one_transaction() {
        let mut cluster = Cluster::new(&["n1", "n2"]);
        let service = cluster.create(service_spec("web", 2)).unwrap();
        cluster.run();
        let tasks = cluster.running(&service);
        let reports: Vec<_> = tasks
            .iter()
            .map(|task| {
                let status = TaskStatus {
                    state: TaskState::Failed,
                    timestamp: cluster.now,
                    ..TaskStatus::default()
                };
                let report = Report::Tasks([(task.id.clone(), status)].into());
                (task.node.clone(), report)
            })
            .chain([(id("gone"), registered("gone"))])
            .collect();
        let decided = decide(&mut cluster, &reports);
        assert_eq!(decided.transaction.changes.len(), 2);
        assert_eq!(decided.outcomes[..2], [Ok(()), Ok(())]);
        assert!(decided.outcomes[2].is_err(), "the node was removed");
        assert_eq!(decide(&mut cluster, &reports), decided, "may be repeated");
    }

    fn close(cluster: &mut Cluster, session: &str) -> bool {
        let (node, session) = (id("n1"), SessionId(session.into()));
        let uptime = cluster.uptime;
        cluster
            .leader
            .close_session(&cluster.store, &node, &session, uptime)
    }

    fn commit(cluster: &mut Cluster, decided: Decided) {
        cluster.commit(decided.transaction);
        cluster
            .leader
            .open_sessions(&cluster.store, decided.sessions, cluster.uptime);
    }

    #[test]
    fn the_order_of_reports_decides() {
        let mut cluster = Cluster::new(&["n1"]);
        let left = (id("n1"), Report::Left(Left::Closed));
        let back = (id("n1"), registered("again"));
        // The old session's end is reported before the registration, or after it. The node is ready
        // in both cases.
        let first = [left.clone(), back.clone()];
        for (open, reports) in [("n1", first), ("again", [back, left.clone()])] {
            assert!(close(&mut cluster, open));
            let decided = decide(&mut cluster, &reports);
            assert_eq!(decided.outcomes, [Ok(()), Ok(())]);
            commit(&mut cluster, decided);
            assert_eq!(cluster.node_state("n1"), NodeState::Ready);
        }
        assert!(close(&mut cluster, "again"));
        let decided = decide(&mut cluster, &[left]);
        commit(&mut cluster, decided);
        assert_eq!(cluster.node_state("n1"), NodeState::Disconnected);
    }

    /// The agent learns that its registration failed and sends no heartbeats, so the leader must
    /// not expect any.
    #[test]
    fn a_registration_that_was_not_written_opens_no_session() {
        let mut cluster = Cluster::new(&["n1"]);
        assert!(close(&mut cluster, "n1"));
        let reports = [(id("n1"), registered("again"))];
        decide(&mut cluster, &reports);
        assert_eq!(cluster.leader.session(&id("n1")), None);
        let decided = decide(&mut cluster, &reports);
        commit(&mut cluster, decided);
        assert_eq!(
            cluster.leader.session(&id("n1")),
            Some(&SessionId("again".into()))
        );
    }

    #[test]
    fn states_that_the_store_has_are_not_written_again() {
        let mut cluster = Cluster::new(&["n1"]);
        let spec = service_spec("web", 3);
        cluster.create(spec).unwrap();
        cluster.run();
        let known = cluster.store.tasks();
        let known = known.map(|task| (task.id.clone(), task.status.clone()));
        let decided = cluster.decide(&id("n1"), &Report::Tasks(known.collect()));
        assert!(decided.transaction.is_empty());
    }

    #[test]
    fn long_lists_of_tasks_are_split() {
        let all: Vec<_> = (0..600)
            .map(|number| (id(&alloc::format!("t{number:03}")), TaskStatus::default()))
            .collect();
        let parts: Vec<_> = Report::tasks(all.clone())
            .map(|report| match report {
                Report::Tasks(part) => part,
                Report::Registered { .. }
                | Report::Left(_)
                | Report::Described(_)
                | Report::Attach(_)
                | Report::Volume(_) => {
                    panic!("{report:?}")
                }
            })
            .collect();
        let sizes: Vec<usize> = parts.iter().map(Vec::len).collect();
        assert_eq!(sizes, [256, 256, 88]);
        assert_eq!(parts.concat(), all);
        assert_eq!(Report::tasks(Vec::new()).count(), 0);
    }

    #[test]
    fn a_few_reports_are_written_at_once_and_many_together() {
        let mut pace = Pace::default();
        let start = Timestamp(5_000_000_000);
        for _ in 0..BURST {
            assert_eq!(pace.due(start), start);
            pace.written(start);
        }
        let soon = start + Duration::from_millis(30);
        assert_eq!(pace.due(soon), start + BATCH_INTERVAL);
        pace.written(start + BATCH_INTERVAL);
        assert_eq!(pace.due(start + BATCH_INTERVAL), start + BATCH_INTERVAL * 2);
        let later = start + Duration::from_secs(1);
        assert_eq!(pace.due(later), later);
        let before = Timestamp(1);
        assert_eq!(pace.due(before), before, "the clock was set back");
    }
}
