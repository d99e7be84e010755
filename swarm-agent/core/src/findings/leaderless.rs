//! The one problem that a node reports when no leader gives it the list.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    error::NO_LEADER,
    requests::{Findings, ManagerFinding, Problem, ProblemKind},
};

const LOST: &str = "the quorum is lost: tasks keep running, but nothing can be changed";

/// `managers` are those that the node knows, and says of each whether it has replied just now.
pub fn without_leader(mut managers: Vec<ManagerFinding>) -> Findings {
    managers.sort_by(|one, other| one.name.cmp(&other.name));
    let missing = managers.iter().filter(|it| !it.is_reachable);
    let missing: Vec<String> = missing
        .map(|it| format!("{} ({})", it.name, it.addr))
        .collect();
    let (all, names) = (managers.len(), missing.join(", "));
    let (left, needed) = (all - missing.len(), all / 2 + 1);
    let problem = |summary| Problem::new(ProblemKind::Quorum, Problem::SWARM, summary).severe();
    let problem = if left >= needed {
        problem(LOST)
            .because(format!(
                "{NO_LEADER} {left} of {all} managers reply to this node, so they do not reach each other, or one cannot write to its disk"
            ))
            .then("swarm-manager status   # on each manager, to see whom it reaches")
    } else if left == 0 {
        problem("this node reaches no manager: its tasks keep running, but get no changes")
            .because(format!("no reply from {names}"))
            .then(
                "swarm-manager status   # on a manager; if that has a quorum, this node is cut off",
            )
    } else {
        problem(LOST)
            .because(format!(
                "{left} of {all} managers reply, and the quorum is {needed}: no reply from {names}. Only if they are gone for good and stay off, force a new cluster on one remaining manager"
            ))
            .then(
                "swarm-manager status   # on the missing managers: start or unlock them, or repair the network to them",
            )
    };
    Findings {
        managers,
        problems: [problem].into(),
        ..Findings::default()
    }
}

/// For a node that cannot even ask the managers, because it is locked or has not started.
pub fn unavailable(hostname: &str, is_locked: bool, error: &str) -> Findings {
    let problem = |summary| Problem::new(ProblemKind::NodeDown, ["node", "", hostname], summary);
    let problem = if is_locked {
        problem("this manager is locked")
            .because("autolock is on, and it has restarted")
            .then("swarm-manager swarm unlock")
    } else {
        problem("this node has not started its part in the swarm")
            .because(error)
            .then("journalctl -u swarm-agent -n 50")
    };
    Findings {
        problems: [problem.severe()].into(),
        ..Findings::default()
    }
}
