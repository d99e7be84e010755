//! Keeps a node's session against a second machine with the same identity, such as a booted
//! snapshot. A machine that differs from the stored one waits while that may be alive, and is a
//! duplicate once that has gone on sending heartbeats. After a reboot or a move, none arrive.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString as _},
};
use core::{net::IpAddr, time::Duration};

use swarm_model::{
    error::{Code, ControlError, Reason},
    requests::port_conflicts::name,
    types::{Node, NodeDescription, NodeState},
};

use crate::dispatch::HeartbeatTimes;

/// Heartbeats that prove a second machine. A single one may have been on its way.
const PROOFS: u32 = 3;
/// Missed heartbeats after which an open session gives way to its rebooted or moved host. A node is
/// down after five.
const MISSED: u32 = 3;
/// Most waiting machines that are remembered for one node.
const MAX_CLAIMS: usize = 16;

/// The machine from which a session comes.
#[derive(Clone, Copy, Debug)]
pub struct Machine<'a> {
    boot_id: &'a str,
    addr: Option<IpAddr>,
}

impl<'a> Machine<'a> {
    pub fn new(description: &'a NodeDescription, data_path_addr: Option<IpAddr>) -> Self {
        Self {
            boot_id: &description.boot_id,
            addr: data_path_addr,
        }
    }

    /// Whether the boot and the address differ from the node's. An unknown one does not.
    fn differences(self, node: &Node) -> [bool; 2] {
        let known = node.description.as_ref().map_or("", |it| &it.boot_id);
        let addresses = self.addr.zip(node.status.data_path_addr);
        [
            !known.is_empty() && !self.boot_id.is_empty() && known != self.boot_id,
            addresses.is_some_and(|(new, old)| new != old),
        ]
    }

    pub(super) fn differs_from(self, node: &Node) -> bool {
        self.differences(node).contains(&true)
    }
}

/// The leader's contact with the machine that has, or last had, a node's session.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contact {
    pub(super) is_open: bool,
    /// Its last sign of life, or the start of this leader.
    pub(super) heard: Duration,
}

/// The other machines that ask for a node's session, by address.
#[derive(Debug, Default)]
pub(super) struct Claims(BTreeMap<Option<IpAddr>, Claim>);

#[derive(Debug)]
struct Claim {
    /// The heartbeat that was counted last.
    heard: Duration,
    proofs: u32,
}

impl Claims {
    /// Decides whether a machine gets the node's session at the time `at`.
    pub(super) fn decide(
        &mut self,
        node: &Node,
        machine: Machine<'_>,
        contact: Contact,
        times: HeartbeatTimes,
        at: Duration,
    ) -> Result<(), ControlError> {
        let reserved_for = match (machine.differences(node), node.status.state) {
            ([false, false], _) | (_, NodeState::Down) => Duration::ZERO,
            // The first machine's agent may be restarting, or looking for the new leader.
            ([true, true], NodeState::Ready | NodeState::Disconnected) => times.grace,
            ([true, true], NodeState::Unknown) => times.silence * 2,
            _ if contact.is_open => times.interval * MISSED,
            _ => Duration::ZERO,
        };
        if at.saturating_sub(contact.heard) >= reserved_for {
            return Ok(());
        }
        if contact.is_open && self.count(machine, contact.heard, times) >= PROOFS {
            let text = format!(
                "node {} runs on the machine at {}",
                name(node),
                address(node)
            );
            return Err(ControlError::new(Code::AlreadyExists, text).because(Reason::DuplicateNode));
        }
        Err(undecided(node))
    }

    /// The number of separate heartbeats since the machine began to ask.
    fn count(&mut self, machine: Machine<'_>, heard: Duration, times: HeartbeatTimes) -> u32 {
        self.0.retain(|_, it| heard <= it.heard + times.grace);
        if self.0.len() >= MAX_CLAIMS && !self.0.contains_key(&machine.addr) {
            return 0;
        }
        let claim = self
            .0
            .entry(machine.addr)
            .or_insert(Claim { heard, proofs: 0 });
        if heard >= claim.heard + times.interval / 2 {
            (claim.heard, claim.proofs) = (heard, claim.proofs.saturating_add(1));
        }
        claim.proofs
    }
}

/// The refusal of a machine that is to ask again.
pub(super) fn undecided(node: &Node) -> ControlError {
    let text = format!(
        "node {} may still run on the machine at {}; waiting until that is known",
        name(node),
        address(node)
    );
    ControlError::new(Code::FailedPrecondition, text)
}

/// Refuses to move a manager that still replies, unless the machine with its node's session has one
/// of the `claimed` addresses: the new one, and that of the caller.
pub fn check_manager_move(
    node: &Node,
    replies: bool,
    claimed: &[IpAddr],
) -> Result<(), ControlError> {
    let known = node
        .description
        .iter()
        .flat_map(|it| it.addresses.iter().copied());
    let advertised = node.manager.as_ref().map(|it| it.addr.ip());
    let mut known = known.chain(
        [node.status.addr, node.status.data_path_addr, advertised]
            .into_iter()
            .flatten(),
    );
    if replies && node.status.state == NodeState::Ready && !known.any(|it| claimed.contains(&it)) {
        return Err(undecided(node));
    }
    Ok(())
}

/// The address of the machine that has the node's session.
fn address(node: &Node) -> String {
    let addr = node.status.addr.or(node.status.data_path_addr);
    addr.map_or_else(|| "an unknown address".into(), |it| it.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::id,
        leader::{Leader, Left, Report, SessionId},
        testing::Cluster,
    };

    /// A boot, and the last byte of an address.
    type Host = (&'static str, u8);
    const FIRST: Host = ("a", 1);
    const REBOOTED: Host = ("b", 1);
    const MOVED: Host = ("a", 2);
    const CLONE: Host = ("b", 2);
    const OLD_RELEASE: Host = ("", 1);

    fn addr(last: u8) -> IpAddr {
        [192, 0, 2, last].into()
    }

    fn registration((boot_id, last): Host) -> Report {
        Report::Registered {
            session: SessionId("n2".into()),
            description: NodeDescription {
                boot_id: boot_id.into(),
                ..NodeDescription::default()
            },
            addr: Some(addr(last)),
            data_path_addr: Some(addr(last)),
            relay: None,
        }
    }

    fn swarm() -> Cluster {
        let mut cluster = Cluster::new(&["n1", "n2"]);
        cluster.send_report(&id("n2"), &registration(FIRST));
        cluster
    }

    /// Asks twice a second. Returns whether the host is admitted, and after how many refusals.
    fn ask(cluster: &mut Cluster, (boot_id, last): Host) -> (bool, u32) {
        let machine = Machine {
            boot_id,
            addr: Some(addr(last)),
        };
        for refusals in 0..100 {
            match cluster
                .leader
                .admit(&cluster.store, &id("n2"), machine, cluster.uptime)
            {
                Err(error) if error.reason.is_none() => cluster.pass(Duration::from_millis(500)),
                decided => return (decided.is_ok(), refusals),
            }
        }
        panic!("the leader never decides");
    }

    #[test]
    fn a_live_session_is_kept_against_every_other_machine() {
        let outcomes = [FIRST, OLD_RELEASE, REBOOTED, MOVED, CLONE].map(|it| ask(&mut swarm(), it));
        assert_eq!(
            outcomes,
            [(true, 0), (true, 0), (false, 3), (false, 3), (false, 3)]
        );
    }

    #[test]
    fn a_rebooted_or_moved_host_returns_at_once_and_another_waits_for_the_first_machine() {
        type End = fn(&mut Cluster);
        fn close(cluster: &mut Cluster, why: Left) {
            let session = SessionId("n2".into());
            assert!(cluster.leader.close_session(
                &cluster.store,
                &id("n2"),
                &session,
                cluster.uptime
            ));
            cluster.send_report(&id("n2"), &Report::Left(why));
        }
        let rows: [(&str, End, _); 5] = [
            ("silence", |_| {}, [3, 3, 5]),
            ("shutdown", |it| close(it, Left::ForGood), [0, 0, 0]),
            ("agent's end", |it| close(it, Left::Closed), [0, 0, 30]),
            (
                "election",
                |it| it.leader = Leader::new(it.uptime, Some(it.uptime)),
                [0, 0, 10],
            ),
            (
                "manager's restart",
                |it| it.leader = Leader::new(it.uptime, None),
                [0, 0, 10],
            ),
        ];
        for (what, end, refusals) in rows {
            let outcomes = [REBOOTED, MOVED, CLONE].map(|host| {
                let mut cluster = swarm();
                cluster.silent.push(id("n2"));
                end(&mut cluster);
                ask(&mut cluster, host)
            });
            assert_eq!(outcomes, refusals.map(|it| (true, it)), "{what}");
        }
    }

    #[test]
    fn of_two_machines_in_one_transaction_the_first_gets_the_session() {
        let (cluster, node) = (swarm(), id("n2"));
        let reports = [FIRST, CLONE, FIRST].map(registration);
        let reports = reports.iter().map(|it| (&node, it));
        let decided = cluster
            .leader
            .decide_reports(&cluster.store, reports, cluster.now);
        assert!(
            matches!(decided.outcomes[..], [Ok(()), Err(_), Ok(())]),
            "{decided:?}"
        );
    }

    #[test]
    fn a_manager_that_replies_is_moved_only_by_its_own_machine() {
        let cluster = swarm();
        let node = cluster.store.node(&id("n2")).unwrap();
        for (replies, claimed, moves) in [
            (true, [2, 2], false),
            (true, [2, 1], true),
            (false, [2, 2], true),
        ] {
            assert_eq!(
                check_manager_move(node, replies, &claimed.map(addr)).is_ok(),
                moves
            );
        }
    }
}
