//! Who may use which route, how much of its reply they get, and the audit log of what they did.
//!
//! | module | subject |
//! |---|---|
//! | `table` | the table of routes, which takes none without a permission and an audit rule |
//! | `shapes` | the members of replies that the roles below `admin` get |
//! | `audit` | the audit log |
//! | `caller` | the client of a request |

pub(crate) mod audit;
mod caller;
pub(crate) mod shapes;
mod table;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use http_body_util::BodyExt as _;
use serde_json::Value;
use swarm_api::HttpError;
pub use swarm_model::types::UserRole as Role;

pub use self::table::Route;
use self::{audit::Entry, shapes::Shape};
pub(crate) use self::{
    audit::{Audit, Subject},
    caller::{Caller, Refusals},
    table::Routes,
};
use crate::http::{
    error::ApiError,
    request::{HandlerResult, json_body},
};

/// Who may use a route. Each role includes those before it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Permission {
    /// Every role. No reply can contain anything confidential, or the handler looks at the role.
    Anyone,
    /// Every role, but those below `admin` get only these members of the JSON reply.
    Redacted(&'static Shape),
    /// The same, but `release` gets the whole of an object whose member of this name is the
    /// identifier of one of its services. Clients read, edit and post whole specifications.
    RedactedUnlessOwn(&'static Shape, &'static str),
    View,
    /// The handler limits the role `release` to its services.
    Release,
    /// The same, and that role gets only these members of the JSON reply.
    ReleaseRedacted(&'static Shape),
    Admin,
}

impl Permission {
    fn admits(self, role: Role) -> bool {
        role >= match self {
            Self::Anyone | Self::Redacted(_) | Self::RedactedUnlessOwn(..) => Role::Discover,
            Self::View => Role::View,
            Self::Release | Self::ReleaseRedacted(_) => Role::Release,
            Self::Admin => Role::Admin,
        }
    }
}

/// Among a request's extensions, makes every route reply with this error.
#[derive(Clone, Debug)]
pub(crate) struct NotAdmitted(pub(crate) HttpError);

tokio::task_local! {
    static AUTHOR: String;
}

/// The name of the caller whose request this task is handling. `None` outside a handler.
pub fn current_author() -> Option<String> {
    AUTHOR.try_with(String::clone).ok()
}

/// Runs before every handler. A request without a caller is refused.
async fn authorize(
    State((permission, audit)): State<(Permission, Audit)>,
    request: Request,
    next: Next,
) -> Response {
    let Some(caller) = request.extensions().get::<Caller>().cloned() else {
        return StatusCode::FORBIDDEN.into_response();
    };
    let entry = Entry::of_route(&caller, &request, audit);
    let response = if let Some(NotAdmitted(refusal)) = request.extensions().get() {
        Err(refusal.clone().into())
    } else if permission.admits(caller.role) {
        let handler = AUTHOR.scope(caller.name.clone(), next.run(request));
        redacted(entry.around(handler).await, permission, &caller).await
    } else {
        let (method, path, role) = (request.method(), request.uri().path(), caller.role);
        let text = format!("{method} {path} is not permitted for the role {role}");
        Err(HttpError::new(403, text).into())
    };
    entry.end(response.unwrap_or_else(ApiError::into_response))
}

async fn redacted(response: Response, permission: Permission, caller: &Caller) -> HandlerResult {
    let status = response.status();
    let (shape, owner) = match permission {
        _ if caller.role == Role::Admin || !status.is_success() => return Ok(response),
        Permission::Redacted(shape) | Permission::ReleaseRedacted(shape) => (shape, None),
        Permission::RedactedUnlessOwn(shape, member) => (shape, Some(member)),
        Permission::Anyone | Permission::View | Permission::Release | Permission::Admin => {
            return Ok(response);
        }
    };
    let redact = |object: Value| {
        let service = owner.and_then(|member| object.get(member)?.as_str());
        if service.is_some_and(|id| caller.may_release(id)) {
            object
        } else {
            shape.of(object, caller.role)
        }
    };
    let failed = |reason: String| HttpError::new(500, format!("cannot redact the reply: {reason}"));
    let body = response.into_body().collect().await;
    let body = body.map_err(|error| failed(error.to_string()))?.to_bytes();
    let whole = serde_json::from_slice(&body).map_err(|error| failed(error.to_string()))?;
    let shown = if let Value::Array(objects) = whole {
        objects.into_iter().map(redact).collect()
    } else {
        redact(whole)
    };
    Ok(json_body(status, &shown))
}
