//! `/swarm.v1/releases`: the histories of stacks and services, and the rollback of a stack.

use axum::{
    Extension,
    extract::{Request, State},
    http::StatusCode,
};
use serde::de::DeserializeOwned;
use swarm_api::{
    HttpError,
    swarm::extensions::{
        plan::Plan,
        release::{Release, ReleaseMark, RollbackRequest, SERVICE, STACK},
    },
};
use swarm_model::{
    error::{Code, ControlError},
    requests::StackRollback,
};

use crate::{
    Api,
    access::{Caller, audit},
    http::{
        error::ApiError,
        request::{HandlerResult, Query, empty, json_request, ok},
    },
    routes::{lookup::manager, release},
};

/// The note in the plan of a rollback.
const UNCHANGED: &str = "replica counts, registry credentials, external secrets and the data in volumes stay as they are. No job runs, and no start order waits";

pub(crate) async fn list(State(api): State<Api>, query: Query) -> HandlerResult {
    manager(&api).await?;
    let rows = match (query.get(STACK), query.get(SERVICE)) {
        (Some(stack), None) => api.control.stack_history(stack).await?,
        (None, Some(service)) => api.control.service_history(service).await?,
        (_, _) => {
            let text = format!("give either the parameter {STACK} or the parameter {SERVICE}");
            return Err(HttpError::invalid(text).into());
        }
    };
    ok(&rows.iter().map(Release::from_core).collect::<Vec<_>>())
}

/// The releases that an inspection of a service shows. A leader of 0.6.0 has none.
pub(super) async fn of_service(api: &Api, reference: &str) -> Result<Vec<Release>, ControlError> {
    match api.control.service_history(reference).await {
        Err(error) if error.code == Code::Unimplemented => Ok(Vec::new()),
        rows => Ok(rows?.iter().map(Release::from_core).collect()),
    }
}

pub(crate) async fn open(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> HandlerResult {
    let mark = mark(&api, &caller, request).await?;
    let number = match api.control.open_release(&mark.stack).await {
        Err(error) if error.code == Code::Unimplemented => 0,
        opened => opened?.number,
    };
    ok(&ReleaseMark { number, ..mark })
}

pub(crate) async fn close(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> HandlerResult {
    let mark = mark(&api, &caller, request).await?;
    api.control
        .close_release(&mark.stack, mark.number, mark.complete)
        .await?;
    empty(StatusCode::NO_CONTENT)
}

pub(crate) async fn roll_back(State(api): State<Api>, request: Request) -> HandlerResult {
    let request = StackRollback::from(body::<RollbackRequest>(request).await?);
    audit::named(&request.stack);
    if request.dry_run {
        audit::no_effect();
    }
    manager(&api).await?;

    let mut plan = Plan::from(api.control.roll_back_stack(&request).await?);
    plan.notes
        .extend(plan.changed.then(|| UNCHANGED.to_owned()));
    ok(&plan)
}

/// Reads the beginning or the end of a deployment. The audit log has the changes between them.
async fn mark(api: &Api, caller: &Caller, request: Request) -> Result<ReleaseMark, ApiError> {
    /// The longest name of a stack: that of a service, without `_` and one letter.
    const MAX_NAME_BYTES: usize = 61;

    let mark: ReleaseMark = body(request).await?;
    audit::named(&mark.stack);
    if !(1..=MAX_NAME_BYTES).contains(&mark.stack.len()) {
        let text = format!("the name of a stack has 1 to {MAX_NAME_BYTES} characters");
        return Err(HttpError::invalid(text).into());
    }
    manager(api).await?;
    release::check_stack(api, caller, &mark.stack).await?;
    audit::no_effect();
    Ok(mark)
}

async fn body<T: DeserializeOwned>(request: Request) -> Result<T, ApiError> {
    let (_, body) = json_request(request).await?;
    Ok(serde_json::from_slice(&body).map_err(HttpError::invalid_json)?)
}
