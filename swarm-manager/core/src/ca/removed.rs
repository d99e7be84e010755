//! Rejects certificates of removed and demoted nodes, which stay valid until they expire. A manager
//! without the current node list (it was offline, or is joining) uses the blocklist
//! [`RemovedNodes`](swarm_model::types::RemovedNodes).

use swarm_model::{
    id::NodeId,
    store::Store,
    time::Timestamp,
    types::{Cluster, Role},
};

/// The cluster without the entries that can be dropped; `None` if there are none.
pub fn forget_ended(cluster: &Cluster, now: Timestamp) -> Option<Cluster> {
    let is_due = cluster.removed.next_end().is_some_and(|end| end <= now);
    is_due.then(|| {
        let mut cluster = cluster.clone();
        cluster.removed.forget_ended(now);
        cluster
    })
}

/// Why a node with a valid certificate is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The node was removed, or never joined.
    #[error("is not a member of this swarm")]
    NoMember,
    /// The certificate is a manager's, but the node was demoted.
    #[error("is no longer a manager")]
    Demoted,
}

/// Whether the list of nodes accepts a certificate of this node and role. Only the leader always
/// has the current list.
pub fn check_node_role(store: &Store, node: &NodeId, role: Role) -> Result<(), Rejection> {
    let known = store.node(node).ok_or(Rejection::NoMember)?;
    if role == Role::Manager && known.spec.role == Role::Worker {
        return Err(Rejection::Demoted);
    }
    Ok(())
}

/// The role for which a manager may sign its own node's certificate, by its own copy of the state.
/// If it has missed its removal or demotion, [`check_node_role`] on the leader still refuses it.
pub fn own_role(store: &Store, node: &NodeId) -> Result<Role, Rejection> {
    Ok(store.node(node).ok_or(Rejection::NoMember)?.role_now())
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use core::time::Duration;

    use swarm_model::{
        requests::TokenRotation,
        store::Transaction,
        types::{ManagerStatus, RemovedNodes, removed_nodes::CLOCK_SKEW_MARGIN},
    };

    use super::*;
    use crate::{
        control::{
            ClusterUpdate, RootChange, add_node, force_new_cluster, remove_node,
            remove_unjoined_node, set_manager, update_cluster,
        },
        fixtures::{at, id},
        testing::{Cluster as World, new_node},
    };

    const DAY: u64 = 24 * 3600;
    const HOUR: u64 = 3600;

    fn days(number: u64) -> Duration {
        Duration::from_secs(number * DAY)
    }

    #[test]
    fn an_entry_stays_as_long_as_the_longest_certificate() {
        let node = id::<NodeId>("n2");
        for (what, changes, lifetime, expected) in [
            ("one lifetime", &[][..], 90, at(100 * DAY + 90 * DAY + HOUR)),
            // The certificate was issued just before the lifetime was shortened.
            ("a longer one before", &[(90, 40)], 1, at(130 * DAY + HOUR)),
            ("a shorter one before", &[(1, 40)], 90, at(190 * DAY + HOUR)),
            (
                "the longest of several",
                &[(90, 40), (10, 50)],
                1,
                at(130 * DAY + HOUR),
            ),
            (
                "one that has long ended",
                &[(2, 40)],
                1,
                at(101 * DAY + HOUR),
            ),
        ] {
            let mut removed = RemovedNodes::default();
            for (before, day) in changes {
                removed.lifetime_changes(days(*before), at(day * DAY));
            }
            removed.add(node.clone(), days(lifetime), at(100 * DAY));
            let all: Vec<_> = removed.iter().collect();
            assert_eq!(all, [(&node, expected)], "{what}");
            assert_eq!(removed.next_end(), Some(expected), "{what}");
        }
    }

    #[test]
    fn entries_go_when_they_end_and_not_before() {
        let (one, two) = (id::<NodeId>("n1"), id::<NodeId>("n2"));
        let mut removed: RemovedNodes = [(one.clone(), at(10)), (two.clone(), at(20))]
            .into_iter()
            .collect();
        assert!(!removed.forget_ended(at(9)));
        assert!(removed.contains(&one) && removed.contains(&two));
        assert!(removed.forget_ended(at(10)));
        assert!(!removed.contains(&one) && removed.contains(&two));
        assert!(removed.forget_ended(at(1000)));
        assert_eq!(removed.next_end(), None);
    }

    #[test]
    fn what_others_know_is_added_and_never_shortened() {
        let (one, two) = (id::<NodeId>("n1"), id::<NodeId>("n2"));
        let list = |all: &[(&NodeId, u64)]| -> RemovedNodes {
            all.iter()
                .map(|(node, end)| ((*node).clone(), at(*end)))
                .collect()
        };
        for (known, reported, after, changed) in [
            (list(&[]), list(&[]), list(&[]), false),
            (list(&[]), list(&[(&one, 5)]), list(&[(&one, 5)]), true),
            (
                list(&[(&one, 5)]),
                list(&[(&one, 5)]),
                list(&[(&one, 5)]),
                false,
            ),
            (
                list(&[(&one, 5)]),
                list(&[(&one, 4)]),
                list(&[(&one, 5)]),
                false,
            ),
            (
                list(&[(&one, 5)]),
                list(&[(&one, 6)]),
                list(&[(&one, 6)]),
                true,
            ),
            (
                list(&[(&one, 5)]),
                list(&[(&two, 1)]),
                list(&[(&one, 5), (&two, 1)]),
                true,
            ),
        ] {
            let mut learned = known.clone();
            assert_eq!(learned.learn(&reported), changed, "{known:?} {reported:?}");
            assert_eq!(learned, after, "{known:?} {reported:?}");
        }
    }

    fn removed(world: &World) -> &RemovedNodes {
        &world.store.cluster().unwrap().removed
    }

    /// The operator removed the node, or its join failed after it had got a certificate.
    #[test]
    fn whoever_leaves_the_list_of_nodes_is_remembered_until_its_certificates_end() {
        type Removal = fn(&World) -> Transaction;
        let by_operator: Removal =
            |world| remove_node(&world.store, &id("n2"), true, world.now).unwrap();
        let newcomer: Removal =
            |world| remove_unjoined_node(&world.store, &id("n2"), world.now).unwrap();
        for removal in [by_operator, newcomer] {
            let mut world = World::new(&["n1"]);
            let joined = add_node(&world.store, new_node("n2", Role::Worker), world.now);
            world.commit(joined.unwrap());
            let transaction = removal(&world);
            let end = world.now + days(90) + Duration::from_hours(1);
            world.commit(transaction);
            world.settle();
            let node = id::<NodeId>("n2");
            assert_eq!(
                check_node_role(&world.store, &node, Role::Worker),
                Err(Rejection::NoMember)
            );
            assert_eq!(removed(&world).iter().collect::<Vec<_>>(), [(&node, end)]);
            assert_eq!(removed(&world).next_end(), Some(end));
            // All nodes are silent, so the leader has nothing else to wake up for.
            world.now = end;
            world.settle();
            assert!(!removed(&world).contains(&node), "the leader forgets it");
        }
    }

    #[test]
    fn a_shorter_lifetime_does_not_shorten_what_was_issued_before() {
        let mut world = World::new(&["n1", "n2"]);
        let cluster = world.store.cluster().unwrap().clone();
        let mut spec = cluster.spec;
        spec.node_cert_expiry = days(1);
        let update = ClusterUpdate {
            version: cluster.meta.version,
            spec,
            rotate: TokenRotation::default(),
            root: RootChange::Keep,
        };
        let changed_at = world.now;
        let update = update_cluster(&world.store, update, changed_at, &mut world.rng).unwrap();
        world.commit(update);
        let remove = remove_node(&world.store, &id("n2"), true, world.now).unwrap();
        world.commit(remove);
        let end = changed_at + days(90) + CLOCK_SKEW_MARGIN;
        assert_eq!(removed(&world).next_end(), Some(end));
    }

    /// Forcing a cluster of one does not bring a removed node back.
    #[test]
    fn a_removed_node_makes_no_cluster_of_one_from_what_it_has() {
        let mut world = World::new(&["n1", "n2"]);
        let status = |raft_id| ManagerStatus::new(raft_id, ([10, 0, 0, 2], 2377).into());
        let first = set_manager(&world.store, &id("n1"), Some(status(1)), world.now);
        world.commit(first.unwrap());
        let remove = remove_node(&world.store, &id("n2"), true, world.now).unwrap();
        world.commit(remove);
        for (survivor, works) in [("n1", true), ("n2", false)] {
            let mut store = world.store.clone();
            let forced = force_new_cluster(&store, &id(survivor), status(9), world.now);
            let forced = store.apply(1000, forced.unwrap());
            assert_eq!(forced.is_ok(), works, "{survivor}");
            assert!(store.cluster().unwrap().removed.contains(&id("n2")));
        }
    }

    #[test]
    fn a_manager_signs_itself_nothing_that_its_state_denies_it() {
        let world = World::new(&["n1", "n2"]);
        let roles = ["n1", "n2", "n3"].map(|name| own_role(&world.store, &id(name)));
        assert_eq!(
            roles,
            [
                Ok(Role::Manager),
                Ok(Role::Worker),
                Err(Rejection::NoMember)
            ]
        );
    }

    #[test]
    fn removed_and_demoted_nodes_are_refused_despite_valid_certificates() {
        let world = World::new(&["n1", "n2"]);
        for (name, role, expected) in [
            ("n1", Role::Manager, Ok(())),
            ("n1", Role::Worker, Ok(())),
            ("n2", Role::Worker, Ok(())),
            ("n2", Role::Manager, Err(Rejection::Demoted)),
            ("n3", Role::Manager, Err(Rejection::NoMember)),
            ("n3", Role::Worker, Err(Rejection::NoMember)),
        ] {
            assert_eq!(
                check_node_role(&world.store, &id(name), role),
                expected,
                "{name} {role:?}"
            );
        }
    }
}
