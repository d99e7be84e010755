//! The problems of the ingress addresses.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    constraint::Constraint,
    labels::ingress_address::constraints,
    requests::{Problem, ProblemKind},
    store::Store,
    types::AddressHolder,
};

use crate::ingress_address::{misfit, report};

pub(super) fn problems(store: &Store) -> Vec<Problem> {
    let Some(cluster) = store.cluster() else {
        return Vec::new();
    };
    let constraints = constraints(&cluster.spec.annotations.labels).unwrap_or_default();
    let holders = cluster.holders.iter();
    holders
        .filter_map(|it| problem(store, it, &constraints))
        .collect()
}

fn problem(store: &Store, record: &AddressHolder, constraints: &[Constraint]) -> Option<Problem> {
    let (address, host) = (record.address, &record.hostname);
    let new = |what: &str| {
        let summary = format!("the ingress address {address} {what}");
        Problem::new(ProblemKind::IngressAddress, Problem::SWARM, summary)
    };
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
    let report = report(holder, record)?;
    if !report.hook_error.is_empty() {
        let failed = new(&format!("has not moved to {host}")).because("its hook fails");
        // The hook's output may have the provider's token.
        let cause = format!("its hook fails: {}", report.hook_error);
        let remedy = format!(
            "journalctl -u swarm-agent -g hook   # on {host}\nswarm-manager swarm update --ingress-constraint node.hostname!={host}"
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
