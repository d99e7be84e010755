//! `/swarm.v1/ui`: turns the web page on and off.

use axum::{
    Extension,
    extract::{Request, State},
    http::StatusCode,
};
use swarm_api::{
    HttpError,
    swarm::extensions::page::{LINKS_PATH, PATH},
};

use crate::{
    Api,
    access::{Caller, Permission::Admin, Routes},
    http::request::{HandlerResult, created, empty, json_request},
};

pub(super) fn routes() -> Routes {
    Routes::default()
        .post(LINKS_PATH, Admin, link)
        .delete(PATH, Admin, turn_off)
}

async fn link(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let request = serde_json::from_slice(&body).map_err(HttpError::invalid_json)?;
    let page = api.page.as_ref().ok_or_else(HttpError::no_route)?;
    created(
        &page
            .link(&api, request, &caller.name, &caller.sources)
            .await?,
    )
}

async fn turn_off(State(api): State<Api>) -> HandlerResult {
    if let Some(page) = &api.page {
        page.turn_off().await;
    }
    empty(StatusCode::NO_CONTENT)
}
