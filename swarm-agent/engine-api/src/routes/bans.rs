//! `/swarm.v1/bans`: the clients that reach no published port.

use std::sync::Arc;

use axum::extract::{Request, State};
use swarm_api::{
    HttpError,
    bans::{ADD_PATH, BanRequest, BansChanged, PATH, REMOVE_PATH, SKIP_NODES},
    logs::flag,
};

use crate::{
    Bans,
    access::{
        Audit::{Changes, Reads},
        Permission::{Admin, View},
        Routes, Subject,
    },
    http::{
        error::ApiError,
        request::{HandlerResult, Query, json_request, ok},
    },
};

#[rustfmt::skip]
pub(super) fn routes() -> Routes {
    Routes::default()
        .get(PATH, View, Reads(Subject::Ban), list)
        .post(ADD_PATH, Admin, Changes(Subject::Ban), add)
        .post(REMOVE_PATH, Admin, Changes(Subject::Ban), remove)
}

async fn list(State(bans): State<Arc<dyn Bans>>) -> HandlerResult {
    ok(&bans.bans().await?)
}

async fn add(State(bans): State<Arc<dyn Bans>>, query: Query, request: Request) -> HandlerResult {
    let change = body(request).await?.addition()?;
    let warnings = bans.change_bans(change, flag(&query, SKIP_NODES)).await?;
    ok(&BansChanged { warnings })
}

async fn remove(State(bans): State<Arc<dyn Bans>>, request: Request) -> HandlerResult {
    let warnings = bans
        .change_bans(body(request).await?.removal()?, false)
        .await?;
    ok(&BansChanged { warnings })
}

/// Unlike Docker's bodies, this one has no unknown members: a misspelt duration would ban for ever.
async fn body(request: Request) -> Result<BanRequest, ApiError> {
    let (_, body) = json_request(request).await?;
    Ok(serde_json::from_slice(&body).map_err(HttpError::invalid_json)?)
}
