//! Reconciles Raft's membership with the node objects. They are written separately, so a crash
//! between the two writes leaves them different.

use alloc::{borrow::ToOwned as _, collections::BTreeSet, string::String, vec::Vec};
use core::net::SocketAddr;

use swarm_model::{
    error::ControlError,
    id::NodeId,
    store::{Store, Transaction},
    time::Timestamp,
    types::{ManagerStatus, Role},
};

use super::{current, without};

/// A member of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftMember {
    /// Its number.
    pub raft_id: u64,
    /// Its node.
    pub node: NodeId,
    /// Where others reach it.
    pub addr: SocketAddr,
    /// Whether the member votes. A learner does not: it is catching up, or its join was
    /// interrupted.
    pub voter: bool,
    /// Whether it is a learner whose manager still wants to become a voter.
    pub is_joining: bool,
}

/// A member whose record in Raft's configuration has no valid node or address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record of Raft's member {raft_id:x} cannot be read: node {node:?} at {addr:?}")]
pub struct UnreadableMember {
    /// Its number.
    pub raft_id: u64,
    /// Its node, as the record says.
    pub node: String,
    /// Its address, as the record says.
    pub addr: String,
}

impl RaftMember {
    /// Reads the record of a member. The caller must not skip an unreadable one: [`member_fixes`]
    /// treats nodes that are missing in its list as no members.
    pub fn read(
        raft_id: u64,
        node: &str,
        addr: &str,
        voter: bool,
    ) -> Result<Self, UnreadableMember> {
        match (node.parse(), addr.parse()) {
            (Ok(node), Ok(addr)) => Ok(Self {
                raft_id,
                node,
                addr,
                voter,
                is_joining: false,
            }),
            (_, _) => Err(UnreadableMember {
                raft_id,
                node: node.to_owned(),
                addr: addr.to_owned(),
            }),
        }
    }
}

/// A step by which the leader brings Raft's members and the node objects into agreement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberFix {
    /// The leader itself was demoted: hand the leadership over.
    HandOver,
    /// Remove this member from Raft.
    Remove {
        /// Its number.
        raft_id: u64,
    },
    /// Correct the node object.
    Record {
        /// The node.
        node: NodeId,
        /// The correct value of [`Node::manager`](swarm_model::types::Node::manager).
        manager: Option<ManagerStatus>,
    },
}

/// Compares all of Raft's members with the node objects. `this` is the leader's own number. Must
/// not run while a manager joins, because the two records differ then.
pub fn member_fixes(store: &Store, members: &[RaftMember], this: u64) -> Vec<MemberFix> {
    let is_manager = |member: &RaftMember| {
        let node = store.node(&member.node);
        node.is_some_and(|node| node.spec.role == Role::Manager)
    };
    let settled = members
        .iter()
        .filter(|it| !(it.is_joining && is_manager(it)));
    let (kept, others): (Vec<_>, Vec<_>) = settled.partition(|it| it.voter && is_manager(it));
    if others.iter().any(|member| member.raft_id == this) {
        // The next leader makes the remaining fixes.
        return alloc::vec![MemberFix::HandOver];
    }
    let records = kept.iter().filter_map(|member| unrecorded(store, member));
    let removals = others.iter().map(|member| MemberFix::Remove {
        raft_id: member.raft_id,
    });
    let kept: BTreeSet<&NodeId> = kept.iter().map(|member| &member.node).collect();
    let stale = store.members().filter(|node| !kept.contains(&node.id));
    let stale = stale.map(|node| MemberFix::Record {
        node: node.id.clone(),
        manager: None,
    });
    records.chain(removals).chain(stale).collect()
}

/// The fix for the node object of a member, if it needs one.
fn unrecorded(store: &Store, member: &RaftMember) -> Option<MemberFix> {
    let recorded = store
        .node(&member.node)
        .and_then(|node| node.manager.as_ref());
    let same = recorded
        .is_some_and(|recorded| recorded.raft_id == member.raft_id && recorded.addr == member.addr);
    (!same).then(|| MemberFix::Record {
        node: member.node.clone(),
        manager: Some(ManagerStatus::new(member.raft_id, member.addr)),
    })
}

/// Removes a node whose join failed after it had got its certificate. The transaction is empty if
/// the node has ever had a session.
pub fn remove_unjoined_node(
    store: &Store,
    id: &NodeId,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let node = current(store, id)?;
    if node.description.is_some() || node.manager.is_some() {
        return Ok(Transaction::new(now));
    }
    Ok(without(store, node, now))
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::{
        control::{set_manager, update_node},
        fixtures::id,
        testing::Cluster,
    };

    fn member(name: &str, raft_id: u64, voter: bool) -> RaftMember {
        RaftMember {
            raft_id,
            node: id(name),
            addr: addr(raft_id),
            voter,
            is_joining: false,
        }
    }

    fn addr(raft_id: u64) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, u8::try_from(raft_id).unwrap()], 2377))
    }

    fn status(raft_id: u64) -> ManagerStatus {
        ManagerStatus::new(raft_id, addr(raft_id))
    }

    /// A cluster whose nodes are all managers and, from 1 on, members.
    pub(in crate::control) fn managers(names: &[&str]) -> Cluster {
        let mut cluster = Cluster::new(names);
        for (raft_id, name) in (1..).zip(names) {
            role(&mut cluster, name, Role::Manager, &[]).unwrap();
            record(&mut cluster, name, Some(status(raft_id)));
        }
        cluster
    }

    fn record(cluster: &mut Cluster, name: &str, manager: Option<ManagerStatus>) {
        let transaction = set_manager(&cluster.store, &id(name), manager, cluster.now);
        cluster.commit(transaction.unwrap());
    }

    fn role(
        cluster: &mut Cluster,
        name: &str,
        role: Role,
        unreachable: &[&str],
    ) -> Result<(), ControlError> {
        let node = cluster.store.node(&id(name)).unwrap().clone();
        let mut spec = node.spec;
        spec.role = role;
        let unreachable = unreachable.iter().map(|name| id(name)).collect();
        let version = node.meta.version;
        let now = cluster.now;
        let changed = update_node(&cluster.store, &node.id, version, spec, &unreachable, now)?;
        cluster.commit(changed);
        Ok(())
    }

    #[test]
    fn a_demotion_never_takes_the_quorum() {
        let last = "attempting to demote the last manager of the swarm";
        let quorum = "can't remove member from the raft: this would result in a loss of quorum";
        for (names, target, unreachable, expected) in [
            (&["n1"][..], "n1", &[][..], Err(last)),
            (&["n1", "n2"], "n2", &[], Ok(())),
            (&["n1", "n2"], "n1", &[], Ok(())),
            // The manager that does not respond can be demoted, the one that does cannot.
            (&["n1", "n2", "n3"], "n3", &["n3"], Ok(())),
            (&["n1", "n2", "n3"], "n2", &["n3"], Err(quorum)),
            (&["n1", "n2", "n3"], "n3", &[], Ok(())),
            (&["n1", "n2", "n3", "n4", "n5"], "n2", &["n5"], Ok(())),
            (
                &["n1", "n2", "n3", "n4", "n5"],
                "n2",
                &["n4", "n5"],
                Err(quorum),
            ),
            (&["n1", "n2", "n3", "n4", "n5"], "n5", &["n4", "n5"], Ok(())),
        ] {
            let mut cluster = managers(names);
            let outcome = role(&mut cluster, target, Role::Worker, unreachable);
            let outcome = outcome.map_err(|error| error.message);
            let expected = expected.map_err(alloc::string::ToString::to_string);
            assert_eq!(outcome, expected, "{names:?} {target} {unreachable:?}");
        }
    }

    /// A promoted node can be demoted before it is a member of Raft. Until it is one, the only
    /// member cannot be demoted.
    #[test]
    fn a_promoted_node_that_is_no_member_yet_does_not_vote() {
        let mut cluster = managers(&["n1"]);
        let new = crate::testing::new_node("n2", Role::Worker);
        let added = crate::control::add_node(&cluster.store, new, cluster.now).unwrap();
        cluster.commit(added);
        role(&mut cluster, "n2", Role::Manager, &[]).unwrap();
        let refused = role(&mut cluster, "n1", Role::Worker, &[]).unwrap_err();
        assert_eq!(
            refused.message,
            "can't remove member from the raft: this would result in a loss of quorum"
        );
        role(&mut cluster, "n2", Role::Worker, &[]).unwrap();
        let refused = role(&mut cluster, "n1", Role::Worker, &[]).unwrap_err();
        assert_eq!(
            refused.message,
            "attempting to demote the last manager of the swarm"
        );
        role(&mut cluster, "n2", Role::Manager, &[]).unwrap();
    }

    #[test]
    fn a_record_is_read_as_a_whole_or_refused() {
        let node = id::<NodeId>("n1");
        let read = |node: &str, addr: &str| RaftMember::read(1, node, addr, true);
        assert_eq!(
            read(node.as_str(), "10.0.0.1:2377"),
            Ok(member("n1", 1, true))
        );
        let text = "the record of Raft's member 1 cannot be read: node \"?\" at \"10.0.0.1:2377\"";
        let refused = read("?", "10.0.0.1:2377").unwrap_err();
        assert_eq!(alloc::string::ToString::to_string(&refused), text);
        assert!(read(node.as_str(), "10.0.0.1").is_err());
    }

    #[test]
    fn members_and_nodes_that_agree_are_left_alone() {
        let cluster = managers(&["n1", "n2"]);
        let members = [member("n1", 1, true), member("n2", 2, true)];
        assert_eq!(member_fixes(&cluster.store, &members, 1), []);
    }

    #[test]
    fn a_demoted_manager_leaves_raft_and_a_demoted_leader_hands_over_first() {
        let mut cluster = managers(&["n1", "n2", "n3"]);
        role(&mut cluster, "n2", Role::Worker, &[]).unwrap();
        let members = vec![
            member("n1", 1, true),
            member("n2", 2, true),
            member("n3", 3, true),
        ];
        let removal = MemberFix::Remove { raft_id: 2 };
        let record = MemberFix::Record {
            node: id("n2"),
            manager: None,
        };
        let fixes = member_fixes(&cluster.store, &members, 1);
        assert_eq!(fixes, [removal, record.clone()]);
        assert_eq!(
            member_fixes(&cluster.store, &members, 2),
            [MemberFix::HandOver]
        );
        // The leader crashed after it had removed the member and before it wrote the node object.
        let members = [member("n1", 1, true), member("n3", 3, true)];
        assert_eq!(member_fixes(&cluster.store, &members, 1), [record]);
    }

    #[test]
    fn an_interrupted_join_is_finished_or_undone() {
        let mut cluster = managers(&["n1", "n2"]);
        record(&mut cluster, "n2", None);
        // The node became a voter, and the leader crashed before it wrote the node object.
        let members = [member("n1", 1, true), member("n2", 2, true)];
        let expected = MemberFix::Record {
            node: id("n2"),
            manager: Some(status(2)),
        };
        assert_eq!(member_fixes(&cluster.store, &members, 1), [expected]);
        // The node did not become a voter, or it was removed.
        let members = [
            member("n1", 1, true),
            member("n2", 2, false),
            member("n9", 9, true),
        ];
        assert_eq!(
            member_fixes(&cluster.store, &members, 1),
            [2, 9].map(|raft_id| MemberFix::Remove { raft_id })
        );
    }

    #[test]
    fn only_a_node_that_was_never_there_is_forgotten() {
        let mut cluster = Cluster::new(&["n1"]);
        let new = crate::testing::new_node("n2", Role::Worker);
        let added = crate::control::add_node(&cluster.store, new, cluster.now).unwrap();
        cluster.commit(added);
        let forget = |cluster: &Cluster, name| {
            remove_unjoined_node(&cluster.store, &id(name), cluster.now).map(|it| it.is_empty())
        };
        assert_eq!(forget(&cluster, "n1"), Ok(true));
        assert_eq!(forget(&cluster, "n2"), Ok(false));
        assert!(forget(&cluster, "n3").is_err());
    }
}
