//! Who may use which route, and how much of its reply they get.
//!
//! | module | subject |
//! |---|---|
//! | `table` | the table of routes, which takes none without a permission |
//! | `shapes` | the members of replies that the role `discover` gets |

pub(crate) mod shapes;
mod table;

use axum::{
    extract::{Request, State},
    middleware::Next,
};
use http_body_util::BodyExt as _;
use swarm_api::{HttpError, system::events::Event};

use self::shapes::Shape;
pub use self::table::Route;
pub(crate) use self::table::Routes;
use crate::http::request::{HandlerResult, json_body};

/// What a client may do. The socket that it has connected to decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Finds services, tasks and containers, as a proxy or a monitor does. It gets no token,
    /// secret, environment, command or file, and changes nothing.
    Discover,
    /// Everything, which is as good as being root.
    Admin,
}

/// Who may use a route.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Permission {
    /// Every role. No reply can contain anything confidential, or the handler looks at the role.
    Anyone,
    /// Every role, but `discover` gets only these members of the JSON reply.
    Redacted(&'static Shape),
    Admin,
}

impl Role {
    fn may_use(self, permission: Permission) -> bool {
        self == Self::Admin || !matches!(permission, Permission::Admin)
    }

    /// The action of an exec event contains the command's arguments. Such events are left out
    /// altogether, because a filter on the action would reveal them letter by letter.
    pub(crate) fn may_see(self, event: &Event) -> bool {
        const KINDS: [&str; 5] = ["container", "network", "node", "service", "task"];
        self == Self::Admin
            || KINDS.contains(&event.kind.as_str()) && !event.action.starts_with("exec")
    }
}

/// Runs before every handler. A request without a role is refused.
async fn authorize(
    State(permission): State<Permission>,
    request: Request,
    next: Next,
) -> HandlerResult {
    let role = request.extensions().get::<Role>().copied();
    let Some(role) = role.filter(|role| role.may_use(permission)) else {
        let (method, path) = (request.method(), request.uri().path());
        let text = format!("{method} {path} is not permitted on the read-only socket");
        return Err(HttpError::new(403, text).into());
    };
    let response = next.run(request).await;
    let status = response.status();
    let (Role::Discover, Permission::Redacted(shape), true) =
        (role, permission, status.is_success())
    else {
        return Ok(response);
    };
    let failed = |reason: String| HttpError::new(500, format!("cannot redact the reply: {reason}"));
    let body = response.into_body().collect().await;
    let body = body.map_err(|error| failed(error.to_string()))?.to_bytes();
    let whole = serde_json::from_slice(&body).map_err(|error| failed(error.to_string()))?;
    Ok(json_body(status, &shape.of(whole)))
}
