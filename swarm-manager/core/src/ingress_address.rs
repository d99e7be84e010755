//! The leader's choice of the nodes that hold the ingress addresses. It is no lease: two holders
//! are nearly harmless, and none is an outage. So a holder stays until a better one is known, and
//! the leader accepts a successor that has taken the address by itself.

use alloc::vec::Vec;

use swarm_model::{
    constraint::Constraint,
    id::NodeId,
    labels::ingress_address::{addresses, constraints, hooks_count},
    limits::{is_forged_epoch, is_plausible_claim},
    store::Draft,
    types::{AddressHolder, AddressReport, Availability, Cluster, Node, NodeState, Role},
};

use crate::volumes::{epoch_at, hostname};

/// Each successor probes twice a second.
const SUCCESSORS: usize = 3;

/// Makes the cluster's records follow its labels and its nodes.
pub(crate) fn drive(draft: &mut Draft<'_>) {
    let Some(cluster) = draft.cluster() else {
        return;
    };
    let labels = &cluster.spec.annotations.labels;
    let constraints = constraints(labels).unwrap_or_default();
    let follow = |address| {
        let stored = cluster.holders.iter().find(|it| it.address == address);
        let mut record = AddressHolder {
            address,
            ..stored.cloned().unwrap_or_default()
        };
        // A held swarm names no node of its own. A former one that rejoins keeps what it has.
        if cluster.recovery().is_some() {
            return stored.cloned();
        }
        if is_forged_epoch(record.epoch) {
            record.epoch = epoch_at(draft.now());
        }
        Some(next(draft, record, &constraints))
    };
    let holders: Vec<_> = addresses(labels)
        .into_iter()
        .flatten()
        .filter_map(follow)
        .collect();
    if holders != cluster.holders {
        let cluster = cluster.clone();
        draft.put_cluster(Cluster { holders, ..cluster });
    }
}

/// A node's last report about the address.
pub(crate) fn report<'n>(node: &'n Node, record: &AddressHolder) -> Option<&'n AddressReport> {
    let reports = &node.description.as_ref()?.findings.ingress;
    reports.iter().find(|it| it.address == record.address)
}

/// The reason against a node as holder. An agent that restarts has no report for a moment, which
/// is no reason.
pub(crate) fn misfit(
    node: &Node,
    record: &AddressHolder,
    constraints: &[Constraint],
) -> Option<&'static str> {
    let (described, report) = (node.description.as_ref(), report(node, record));
    let reasons = [
        (node.status.state == NodeState::Down, "is down"),
        (node.is_shutting_down(), "shuts down"),
        (node.spec.availability == Availability::Drain, "is drained"),
        (
            described.is_some_and(|it| it.findings.is_cut_off),
            "reaches no other node",
        ),
        (
            !constraints.iter().all(|it| it.matches(node)),
            "does not meet the ingress constraint",
        ),
        (
            record.has_hook && report.is_some_and(|it| !it.has_hook),
            "has no hook",
        ),
        (
            !record.has_hook && report.is_some_and(|it| !it.is_on_link),
            "has no NIC with carrier in its subnet",
        ),
    ];
    reasons.into_iter().find(|it| it.0).map(|it| it.1)
}

/// Whether hooks move the address. Once they do, they go on while any candidate has one.
fn uses_hooks(draft: &Draft<'_>, record: &AddressHolder, constraints: &[Constraint]) -> bool {
    let matches = |node: &&Node| constraints.iter().all(|it| it.matches(node));
    let candidates = || draft.nodes().filter(matches);
    let hooks = candidates().filter_map(|node| Some(report(node, record)?.has_hook));
    let has_any = hooks.max().unwrap_or(record.has_hook);
    if record.has_hook || !has_any {
        return has_any;
    }
    let reports = draft
        .nodes()
        .filter_map(|node| Some((node, report(node, record)?)));
    let reports: Vec<_> = reports.collect();
    // Otherwise the first node to report would decide.
    let is_awaited = |node: &Node| {
        node.status.state != NodeState::Down
            && node.description.is_some()
            && report(node, record).is_none()
    };
    let is_on_manager =
        (reports.iter()).any(|it| it.0.role_now() == Role::Manager && it.1.has_hook);
    hooks_count(constraints, &reports) && (is_on_manager || !candidates().any(is_awaited))
}

fn next(draft: &Draft<'_>, mut record: AddressHolder, constraints: &[Constraint]) -> AddressHolder {
    record.has_hook = uses_hooks(draft, &record, constraints);
    let has_replies = |node| report(node, &record).is_some_and(|it| it.has_replies);
    record.has_replies = record.has_replies || draft.nodes().any(has_replies);
    let fits = |node: &Node| misfit(node, &record, constraints).is_none();
    let is_able = |node: &&Node| {
        fits(node) && node.status.state == NodeState::Ready && report(node, &record).is_some()
    };
    let claim = |node: &Node| {
        let epoch = report(node, &record).map_or(0, |it| it.epoch);
        let counts = constraints.iter().all(|it| it.matches(node))
            && is_plausible_claim(&record, epoch, draft.now());
        if counts { epoch } else { 0 }
    };
    let listed = record.nodes().filter_map(|id| draft.node(id));
    let others = draft.nodes().filter(|it| record.rank(&it.id).is_none());
    let order: Vec<&Node> = listed
        .filter(|it| fits(it))
        .chain(others.filter(is_able))
        .collect();
    let up = draft
        .nodes()
        .filter(|it| it.status.state != NodeState::Down);
    let highest = up.map(claim).max().unwrap_or_default().max(record.epoch);
    let raised = highest.saturating_add(1).max(epoch_at(draft.now()));
    // The last of equal claims wins, so this is the first in the order.
    let best = order
        .iter()
        .copied()
        .filter(is_able)
        .rev()
        .max_by_key(|it| claim(it));
    // A successor without a further peer takes the address in the holder's own epoch.
    let is_taken = best.is_some_and(|it| it.id != record.node && claim(it) == record.epoch);
    let stays =
        (order.first()).is_some_and(|it| it.id == record.node && (is_able(it) || !is_taken));
    let (node, epoch) = match best {
        Some(best) if claim(best) == highest && highest > record.epoch && !record.has_hook => {
            (best.id.clone(), highest)
        }
        _ if stays && highest > record.epoch => (record.node.clone(), raised),
        Some(best) if !stays => (best.id.clone(), raised),
        Some(_) | None => (record.node.clone(), record.epoch),
    };
    let rest = order.iter().map(|it| &it.id).filter(|id| **id != node);
    let successors: Vec<NodeId> = rest.take(SUCCESSORS).cloned().collect();
    if draft.node(&node).is_some() {
        record.hostname = hostname(draft, &node);
    }
    AddressHolder {
        node,
        epoch,
        successors,
        ..record
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::{
        labels::ingress_address::{ADDRESS, CONSTRAINT},
        store::{Object, Store},
        time::Timestamp,
        types::NodeDescription,
    };

    use super::*;
    use crate::{
        control::{Observations, findings},
        fixtures::{id, node},
    };

    fn described(node: &mut Node) -> &mut NodeDescription {
        node.description.as_mut().unwrap()
    }

    fn own(node: &mut Node) -> &mut AddressReport {
        &mut described(node).findings.ingress[0]
    }

    type Change = fn(&mut [Node; 3]);

    /// n1 has held the address in epoch 7.
    fn after(change: Change) -> AddressHolder {
        after_record(|it| it.epoch = 7, change)
    }

    fn after_record(stored: fn(&mut AddressHolder), change: Change) -> AddressHolder {
        let store = store_with(stored, change);
        let mut draft = Draft::new(&store, Timestamp::default());
        drive(&mut draft);
        draft.cluster().unwrap().holders[0].clone()
    }

    fn store_with(stored: fn(&mut AddressHolder), change: Change) -> Store {
        let (address, mut cluster) = ([192, 0, 2, 10].into(), Cluster::default());
        let mut nodes = ["n1", "n2", "n3"].map(node);
        for node in nodes.iter_mut().map(described) {
            node.findings.ingress.push(AddressReport {
                address,
                is_on_link: true,
                ..AddressReport::default()
            });
        }
        change(&mut nodes);
        let labels = [(ADDRESS, "192.0.2.10"), (CONSTRAINT, "node.hostname!=db")];
        cluster.spec.annotations.labels = labels.map(|it| (it.0.into(), it.1.into())).into();
        cluster.holders.push(AddressHolder {
            address,
            node: id("n1"),
            ..AddressHolder::default()
        });
        stored(&mut cluster.holders[0]);
        let mut store = Store::new();
        for object in nodes
            .map(Object::Node)
            .into_iter()
            .chain([Object::Cluster(cluster)])
        {
            store.restore(object);
        }
        store
    }

    #[test]
    fn the_record_notes_that_probes_get_replies() {
        assert!(!after(|_| {}).has_replies);
        assert!(after(|it| own(&mut it[1]).has_replies = true).has_replies);
    }

    #[test]
    fn the_address_moves_only_from_a_holder_that_is_known_to_be_unfit() {
        #[rustfmt::skip]
        let cases: [(Change, &str, u64); 12] = [
            (|_| {}, "n1", 7),
            (|it| it[0].status.state = NodeState::Unknown, "n1", 7),
            (|it| described(&mut it[0]).findings.ingress.clear(), "n1", 7),
            (|it| for node in it { node.spec.availability = Availability::Drain; }, "n1", 7),
            (|it| it[0].status.state = NodeState::Down, "n2", 8),
            (|it| it[0].spec.availability = Availability::Drain, "n2", 8),
            (|it| described(&mut it[0]).shutting_down = true, "n2", 8),
            (|it| described(&mut it[0]).hostname = "db".into(), "n2", 8),
            (|it| own(&mut it[0]).is_on_link = false, "n2", 8),
            (|it| (it[0].status.state, own(&mut it[2]).epoch) = (NodeState::Disconnected, 7), "n3", 8),
            (|it| own(&mut it[2]).epoch = 9, "n3", 9),
            (|it| own(&mut it[2]).has_hook = true, "n1", 7),
        ];
        for (case, (change, holder, epoch)) in cases.into_iter().enumerate() {
            let record = after(change);
            assert_eq!((record.node, record.epoch), (id(holder), epoch), "{case}");
        }
    }

    #[test]
    fn a_claim_counts_only_within_the_constraint_and_up_to_a_day_beyond_the_clock() {
        const DAY: u64 = 86_400_000;
        #[rustfmt::skip]
        let cases: [(Change, &str, u64); 5] = [
            (|it| own(&mut it[2]).epoch = DAY, "n3", DAY),
            (|it| own(&mut it[2]).epoch = DAY + 1, "n1", 7),
            (|it| own(&mut it[2]).epoch = u64::MAX, "n1", 7),
            (|it| (it[0].status.state, own(&mut it[2]).epoch) = (NodeState::Down, u64::MAX), "n2", 8),
            (|it| { own(&mut it[2]).epoch = 9; described(&mut it[2]).hostname = "db".into(); }, "n1", 7),
        ];
        for (case, (change, holder, epoch)) in cases.into_iter().enumerate() {
            let record = after(change);
            assert_eq!((record.node, record.epoch), (id(holder), epoch), "{case}");
        }
    }

    #[test]
    fn a_stored_epoch_beyond_the_clock_stops_no_move() {
        const AHEAD: u64 = 1 << 50;
        let taken = after_record(
            |it| it.epoch = AHEAD,
            |it| own(&mut it[1]).epoch = AHEAD + 1,
        );
        assert_eq!((taken.node, taken.epoch), (id("n2"), AHEAD + 1));
        let moved = after_record(
            |it| it.epoch = u64::MAX,
            |it| it[0].status.state = NodeState::Down,
        );
        assert_eq!((moved.node, moved.epoch), (id("n2"), 1));
    }

    #[test]
    fn a_workers_hook_excludes_other_nodes_only_beside_the_hook_of_a_manager() {
        // n3 has a hook. The constraint excludes the hostname `db`.
        fn hook(nodes: &mut [Node; 3]) -> &mut [Node] {
            own(&mut nodes[2]).has_hook = true;
            &mut nodes[..2]
        }
        #[rustfmt::skip]
        let cases: [(Change, &str, bool); 8] = [
            (|it| own(&mut it[2]).has_hook = true, "n1", false),
            (|it| for node in hook(it) { described(node).findings.ingress.clear(); }, "n1", false),
            (|it| for node in hook(it) { node.status.state = NodeState::Down; }, "n3", false),
            (|it| for node in hook(it) { own(node).has_hook = true; }, "n1", true),
            (|it| for node in hook(it) { own(node).is_on_link = false; }, "n3", true),
            (|it| for node in hook(it) { described(node).hostname = "db".into(); }, "n3", true),
            (|it| (it[2].spec.role, own(&mut it[2]).has_hook) = (Role::Manager, true), "n3", true),
            (|it| { own(&mut hook(it)[1]).has_hook = true; it[1].spec.role = Role::Manager; }, "n2", true),
        ];
        for (case, (change, holder, has_hook)) in cases.into_iter().enumerate() {
            let record = after(change);
            assert_eq!(
                (record.node, record.has_hook),
                (id(holder), has_hook),
                "{case}"
            );
        }
    }

    #[test]
    fn hooks_that_are_in_use_stay_so_while_a_candidate_has_one() {
        let in_use = |it: &mut AddressHolder| (it.epoch, it.has_hook) = (7, true);
        assert!(after_record(in_use, |it| own(&mut it[0]).has_hook = true).has_hook);
        assert!(!after_record(in_use, |_| {}).has_hook);
    }

    #[test]
    fn an_unused_hook_is_a_problem() {
        let is_listed = |stored: fn(&mut AddressHolder)| {
            let store = store_with(stored, |it| own(&mut it[2]).has_hook = true);
            let found = findings(&store, &Observations::default(), Timestamp::default());
            (found.problems.iter()).any(|it| it.summary.ends_with("does not use the hook of n3"))
        };
        assert!(is_listed(|_| {}));
        assert!(!is_listed(|it| it.has_hook = true));
    }
}
