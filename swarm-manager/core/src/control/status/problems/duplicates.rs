//! The nodes whose identity a second machine has.

use alloc::{format, string::ToString as _};

use swarm_model::requests::{Problem, ProblemKind};

use super::{Observations, subject};

pub(super) fn problems(seen: &Observations) -> impl Iterator<Item = Problem> {
    seen.nodes.iter().filter_map(|node| {
        let second = seen.duplicates.get(&node.id)?;
        let first = node.status.addr.map_or_default(|it| it.to_string());
        let cause = format!("the node is the machine at {first}; the one at {second} runs no tasks, but has the newer data if it is the original");
        let summary = "two machines have its identity";
        Some(Problem::new(ProblemKind::DuplicateNode, subject(node), summary).because(cause))
    })
}
