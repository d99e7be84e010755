//! The problems of the ingress addresses.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    constraint::Constraint,
    labels::ingress_address::constraints,
    requests::{Advice, Problem, ProblemKind},
    store::Store,
    types::{AddressHolder, AddressReport},
};

use crate::ingress_address::{misfit, report};

pub(super) fn problems(store: &Store) -> Vec<Problem> {
    let Some(cluster) = store
        .cluster()
        .filter(|cluster| cluster.recovery().is_none())
    else {
        return Vec::new();
    };
    let constraints = constraints(&cluster.spec.annotations.labels).unwrap_or_default();
    let holders = cluster.holders.iter();
    holders
        .flat_map(|it| {
            [
                problem(store, it, &constraints),
                unused_hook(store, it, &constraints),
            ]
        })
        .flatten()
        .collect()
}

fn about(record: &AddressHolder, what: &str) -> Problem {
    let summary = format!("the ingress address {} {what}", record.address);
    Problem::new(ProblemKind::IngressAddress, Problem::SWARM, summary)
}

fn dead_port(store: &Store, record: &AddressHolder) -> Option<Problem> {
    let mut successors = record.successors.iter().filter_map(|id| store.node(id));
    let backup = successors.find(|node| report(node, record).is_some_and(|it| it.is_backup))?;
    let (host, backup) = (&record.hostname, super::name(backup));
    let cause = format!(
        "{host} does not reply to {backup} in its subnet, so the switch port of one of them forwards nothing"
    );
    let remedy = Advice::new(
        "ping ROUTER   # of that subnet, on {} and on {}",
        [host, backup],
    );
    Some(
        about(record, &format!("is also on {backup}"))
            .because(cause)
            .then(remedy),
    )
}

fn unused_hook(
    store: &Store,
    record: &AddressHolder,
    constraints: &[Constraint],
) -> Option<Problem> {
    if record.has_hook {
        return None;
    }
    let find = |is_wanted: fn(&AddressReport) -> bool| {
        let mut candidates = store
            .nodes()
            .filter(|node| constraints.iter().all(|it| it.matches(node)));
        let node = candidates.find(|node| report(node, record).is_some_and(is_wanted))?;
        Some(super::name(node))
    };
    let with = find(|it| it.has_hook)?;
    let without = find(|it| it.is_on_link && !it.has_hook)?;
    let cause = format!("it would exclude {without}, which has none, and no manager has one");
    let remedy = "swarm-manager swarm update --ingress-constraint CONSTRAINT   # for the nodes with a hook; or give a manager one";
    let unused = about(record, &format!("does not use the hook of {with}"));
    Some(unused.because(cause).then(remedy))
}

fn problem(store: &Store, record: &AddressHolder, constraints: &[Constraint]) -> Option<Problem> {
    let host = &record.hostname;
    let new = |what: &str| about(record, what);
    let misfits = || {
        let all = store.nodes().filter_map(|node| {
            let reason = misfit(node, record, constraints)?;
            Some(format!("{} {reason}", super::name(node)))
        });
        all.take(3).collect::<Vec<String>>().join("; ")
    };
    let holder = store.node(&record.node);
    let Some(holder) = holder.filter(|it| misfit(it, record, constraints).is_none()) else {
        return Some(new("has no suitable holder").because(misfits()).severe());
    };
    if let Some(found) = dead_port(store, record) {
        return Some(found);
    }
    let report = report(holder, record)?;
    if !report.hook_error.is_empty() {
        let failed = new(&format!("has not moved to {host}")).because("its hook fails");
        // The hook's output may have the provider's token.
        let cause = format!("its hook fails: {}", report.hook_error);
        let remedy = Advice::new(
            "journalctl -u swarm-agent -g hook   # on {}; or exclude it with --ingress-constraint",
            [host],
        );
        return Some(Problem { cause, ..failed }.then(remedy).severe());
    }
    if !report.rival.is_empty() {
        let used = new("is in use elsewhere").because(format!("{} replies for it", report.rival));
        let remedy =
            "swarm-manager swarm update --ingress-address ADDRESS   # or take it from that machine";
        return Some(used.then(remedy).severe());
    }
    let cause = Some(record)
        .filter(|it| it.successors.is_empty())
        .map(|_| misfits())?;
    (!cause.is_empty()).then(|| new(&format!("cannot leave {host}")).because(cause))
}
