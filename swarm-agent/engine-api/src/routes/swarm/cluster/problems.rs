//! `/swarm.v1/status` and `/swarm.v1/problems`: what is wrong in the swarm. They work on every node,
//! also while the swarm has no leader.

use axum::{Extension, extract::State};
use swarm_api::{
    HttpError,
    swarm::extensions::problem::{Problems, Status},
    system::facts::MembershipState,
};
use swarm_model::{
    error::ControlError,
    requests::{Findings, ProblemKind},
    types::UserRole,
};

use crate::{
    Api,
    access::Caller,
    http::{
        error::ApiError,
        request::{HandlerResult, ok},
    },
    preconditions::NotManager,
};

/// The one list of problems.
pub(crate) async fn current(api: &Api) -> Result<Findings, ControlError> {
    api.control.findings().await
}

async fn shown(api: &Api, caller: &Caller) -> Result<Status, ApiError> {
    if api.swarm.membership().await.state == MembershipState::Inactive {
        return Err(HttpError::from(NotManager::NoSwarm).into());
    }
    let mut found = current(api).await?;
    for problem in &mut found.problems {
        caller.withhold_output(&mut problem.cause);
        // The names that a task has queried can carry data.
        if problem.kind == ProblemKind::PolicyDenied.name() && caller.role != UserRole::Admin {
            problem.cause.clone_from(&problem.public_cause);
        }
    }
    Ok(Status::from_core(found, |id| caller.may_read_all(id)))
}

pub(crate) async fn status(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
) -> HandlerResult {
    ok(&shown(&api, &caller).await?)
}

pub(crate) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
) -> HandlerResult {
    let status = shown(&api, &caller).await?;
    ok(&Problems {
        has_quorum: status.has_quorum,
        last_backup: status.last_backup,
        problems: status.problems,
        warning: status.warning,
    })
}
