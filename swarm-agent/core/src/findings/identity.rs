//! Why the managers do not accept this node, which its own `status` has to say without them.

use alloc::{format, string::String};

use swarm_model::{
    ca::Validity,
    requests::{ClockSkew, Problem, ProblemKind},
    time::Timestamp,
    types::Role,
};

/// The problem of a node whose clock or certificate keeps it from the managers. `clocks` has the
/// names and times of those that reply only without authentication.
pub fn unauthenticated(
    hostname: &str,
    (role, validity): (Role, Validity),
    clocks: &[(String, Timestamp)],
    now: Timestamp,
) -> Option<Problem> {
    let problem = |kind, summary| Problem::new(kind, ["node", "", hostname], summary).severe();
    let skew = |theirs| ClockSkew::between(now, theirs);
    if let Some((manager, theirs)) = clocks.iter().find(|it| skew(it.1).is_problem()) {
        let cause = skew(*theirs).describe(hostname, &format!("the manager {manager}"), *theirs);
        let summary = "its clock differs from a manager's, and they cannot connect";
        return Some(problem(ProblemKind::ClockSkew, summary).because(cause));
    }
    validity.expired(now).then(|| {
        let found = problem(ProblemKind::CertificateExpires, "its certificate has expired");
        match role {
            Role::Manager => found.because("its manager has not signed a new one yet"),
            Role::Worker => found
                .because("a worker has to leave the swarm and join again, which stops its tasks and keeps its volumes")
                .then("timedatectl status   # first make sure that the clock is right"),
        }
    })
}

/// The problem of a machine that stays out because its node runs on another one.
pub fn duplicate(hostname: &str, error: &str) -> Problem {
    let summary = "another machine has this node's identity";
    Problem::new(ProblemKind::DuplicateNode, ["node", "", hostname], summary)
        .because(error)
        .then("swarm-manager volume ls   # the data of this machine, before you switch it off")
        .severe()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::at;

    #[test]
    fn a_wrong_clock_is_named_before_the_expiry_that_it_causes() {
        let validity = Validity {
            not_before: at(0),
            not_after: at(1000),
        };
        for (own, managers, expected) in [
            (500, 501, None),
            (2000, 500, Some("clock-skew")),
            (500, 2000, Some("clock-skew")),
            (2000, 2001, Some("certificate-expires")),
        ] {
            let clocks = [("m".into(), at(managers))];
            let found = unauthenticated("w", (Role::Worker, validity), &clocks, at(own));
            assert_eq!(
                found.map(|it| it.kind).as_deref(),
                expected,
                "{own} {managers}"
            );
        }
    }
}
