//! The dead name servers of hosts.

use alloc::{format, string::ToString, vec::Vec};

use swarm_model::{
    requests::{Problem, ProblemKind},
    types::Node,
};

use super::{nodes::reported, subject};

pub(super) fn problem(node: &Node) -> Option<Problem> {
    let dead: Vec<_> = reported(node)?
        .dead_name_servers
        .iter()
        .map(ToString::to_string)
        .collect();
    (!dead.is_empty()).then(|| {
        Problem::new(
            ProblemKind::NameServer,
            subject(node),
            "a name server is dead",
        )
        .because(format!(
            "DNS queries to {} get no reply",
            dead.join(" and ")
        ))
    })
}
