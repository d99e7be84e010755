//! `/swarm.v1/problems`: what is wrong in the swarm, also while it has no leader.

use axum::{Extension, extract::State};
use swarm_api::swarm::extensions::problem::{Problem, Problems};
use swarm_model::{
    error::{Code, Reason},
    requests,
};

use crate::{
    Api,
    access::Caller,
    http::request::{HandlerResult, ok},
    routes::lookup,
};

const OLD_LEADER: &str = "the leader is too old to list problems: upgrade it to version 0.4.0";

pub(crate) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
) -> HandlerResult {
    lookup::manager(&api).await?;
    let (has_quorum, found, warning) = match api.control.problems().await {
        Ok(found) => (true, found, None),
        Err(error) if error.reason == Some(Reason::NoLeader) => {
            (false, vec![requests::Problem::no_quorum()], None)
        }
        Err(error) if error.code == Code::Unimplemented => (true, Vec::new(), Some(OLD_LEADER)),
        Err(error) => return Err(error.into()),
    };
    let shown = |problem: requests::Problem| {
        let is_redacted = !caller.may_read_all(&problem.id);
        Problem::from_core(problem, is_redacted)
    };
    ok(&Problems {
        has_quorum,
        problems: found.into_iter().map(shown).collect(),
        warning: warning.map(str::to_owned),
    })
}
