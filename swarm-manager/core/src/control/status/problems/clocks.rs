//! The nodes whose clocks differ from the leader's.

use alloc::vec::Vec;

use swarm_model::{
    requests::{ClockSkew, Problem, ProblemKind, port_conflicts::name},
    time::Timestamp,
    types::Node,
};

use super::{is_ready, nodes::reported, subject};

/// One problem for each such node, or one for the leader if most nodes differ from it.
pub(super) fn problems(nodes: &[Node], now: Timestamp) -> Vec<Problem> {
    let leader = nodes
        .iter()
        .find(|it| it.manager.as_ref().is_some_and(|it| it.leader));
    let skews = nodes
        .iter()
        .filter_map(|it| Some((it, ClockSkew(reported(it)?.clock_skew_secs))));
    let skewed: Vec<_> = skews.filter(|(_, skew)| skew.is_problem()).collect();
    let problem = |blamed: &Node, summary: &str, (node, skew): (&Node, ClockSkew)| {
        let cause = skew.describe(name(node), leader.map_or("the leader", name), now);
        Problem::new(ProblemKind::ClockSkew, subject(blamed), summary).because(cause)
    };
    let ready = nodes.iter().filter(|it| is_ready(it)).count();
    if let Some(leader) = leader.filter(|_| skewed.len() > ready / 2) {
        return [problem(
            leader,
            "its clock differs from most nodes'",
            skewed[0],
        )]
        .into();
    }
    let summary = "its clock differs from the leader's";
    skewed
        .into_iter()
        .map(|it| problem(it.0, summary, it))
        .collect()
}
