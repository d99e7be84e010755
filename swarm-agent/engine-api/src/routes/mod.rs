//! The handlers, by the first segment of their path. Each subject lists its own routes.
//!
//! A new route is a handler and a line in the subject's `routes()`, with its permission and its
//! rule for the audit log. If it needs something new of this node, add a method to the subject's
//! trait in `host/`, and implement it in the files of the same name in
//! `swarm-agent/src/engine/` and `tests/api/support/fake_host/`.

mod bans;
pub(crate) mod build;
mod bundle;
mod containers;
pub(crate) mod events;
mod images;
mod labels;
mod lookup;
mod networks;
mod page;
mod plugins;
mod release;
mod stacks;
mod swarm;
pub(crate) mod system;
mod volumes;

use axum::{
    Extension, Router,
    extract::{Request, State},
};
use swarm_api::{
    HttpError,
    swarm::extensions::{
        bundle::PATH as BUNDLE_PATH,
        stack::{DEPLOY_PATH, PLAN_PATH},
    },
};

pub(crate) use self::swarm::{
    cluster::problems::current as current_problems, services::statuses as service_statuses,
};
use crate::{
    Api, Route,
    access::{
        Audit::{Changes, Discloses},
        Caller,
        Permission::Admin,
        Routes, Subject,
    },
    http::{
        error::ApiError,
        request::{HandlerResult, discard_body},
    },
};

pub(crate) fn router(api: Api) -> Router {
    all().into_router(api, page_not_found)
}

/// Every route of the API.
pub fn list_routes() -> Vec<Route> {
    all().into_list()
}

fn all() -> Routes {
    Routes::default()
        .merge(system::routes())
        .merge(swarm::routes())
        .merge(networks::routes())
        .merge(containers::routes())
        .merge(images::routes())
        .merge(build::routes())
        .merge(volumes::routes())
        .merge(plugins::routes())
        .merge(bans::routes())
        .merge(page::routes())
        .post(PLAN_PATH, Admin, Discloses(Subject::Service), plan_stack)
        .post(DEPLOY_PATH, Admin, Changes(Subject::Service), deploy_stack)
        .post(BUNDLE_PATH, Admin, Discloses(Subject::Swarm), bundle)
}

/// The bundle is made of the replies of other routes.
async fn bundle(State(api): State<Api>, Extension(caller): Extension<Caller>) -> HandlerResult {
    bundle::collect(api.clone(), router(api), caller).await
}

/// A stack file is planned and deployed through the other routes.
async fn plan_stack(State(api): State<Api>, request: Request) -> HandlerResult {
    stacks::run(api.clone(), router(api), request, stacks::Goal::Plan).await
}

async fn deploy_stack(State(api): State<Api>, request: Request) -> HandlerResult {
    stacks::run(api.clone(), router(api), request, stacks::Goal::Deploy).await
}

async fn page_not_found(request: Request) -> ApiError {
    discard_body(request).await;
    HttpError::no_route().into()
}
