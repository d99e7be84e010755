//! `/swarm.v1/ui`: turns the web page on and off.

use axum::{
    Extension,
    extract::{Request, State},
    http::StatusCode,
};
use swarm_api::{
    HttpError,
    swarm::extensions::page::{LINKS_PATH, PATH, PageLinkRequest},
};

use crate::{
    Api, Role,
    access::{
        Audit::Changes,
        Caller,
        Permission::{Admin, Anyone},
        Routes, Subject, audit,
    },
    http::request::{HandlerResult, created, empty, json_request},
    state::page::{FromBrowser, UserKey},
};

#[rustfmt::skip]
pub(super) fn routes() -> Routes {
    Routes::default()
        .post(LINKS_PATH, Anyone, Changes(Subject::Page), link)
        .delete(PATH, Admin, Changes(Subject::Page), turn_off)
}

async fn link(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> HandlerResult {
    let user = (caller.role != Role::Admin).then(|| user_of(&caller, &request));
    let user = user.transpose()?;
    let (_, body) = json_request(request).await?;
    let request: PageLinkRequest =
        serde_json::from_slice(&body).map_err(HttpError::invalid_json)?;
    let page = api.page.as_ref().ok_or_else(HttpError::no_route)?;
    let services = request.services.clone();
    let link = match user {
        Some(user) => page.own_link(&api, request, user, caller.role).await?,
        None => (page.link(&api, request, &caller.name, &caller.sources)).await?,
    };
    audit::named(&link.name);
    audit::granted(&link.role, &services);
    created(&link)
}

/// Below `admin`, a link needs the user's certificate. A session could otherwise renew itself for
/// ever, and the read-only socket has no user.
fn user_of<'a>(caller: &'a Caller, request: &Request) -> Result<&'a UserKey, HttpError> {
    let user = caller.sources.iter().find(|it| it.name == caller.name);
    let user = user.filter(|_| request.extensions().get::<FromBrowser>().is_none());
    user.ok_or_else(|| {
        let role = caller.role;
        let text = format!("POST {LINKS_PATH} is not permitted for the role {role}");
        HttpError::new(403, format!("{text} without a user's certificate"))
    })
}

async fn turn_off(State(api): State<Api>) -> HandlerResult {
    if let Some(page) = &api.page {
        page.turn_off().await?;
    }
    empty(StatusCode::NO_CONTENT)
}
