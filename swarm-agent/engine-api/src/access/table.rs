//! The table of routes. Its router is private, so a route without a permission and an [`Audit`]
//! does not compile.

use axum::{
    Extension, Router,
    handler::Handler,
    http::Method,
    middleware::from_fn_with_state,
    routing::{self, MethodRouter},
};

use super::{Audit, Permission, Role, authorize};
use crate::Api;

/// A method on a path.
#[derive(Clone, Debug)]
pub struct Route {
    /// The method.
    pub method: Method,
    /// The path without a version, with parameters such as `{id}`.
    pub path: String,
    permission: Permission,
    audit: Audit,
}

impl Route {
    /// Whether a client with this role gets more than a refusal.
    pub fn is_open_to(&self, role: Role) -> bool {
        self.permission.admits(role)
    }

    /// Whether the audit log has its requests as disclosures.
    pub const fn discloses(&self) -> bool {
        matches!(self.audit, Audit::Discloses(_))
    }

    /// Whether the audit log has its requests as changes.
    pub const fn changes(&self) -> bool {
        matches!(self.audit, Audit::Changes(_))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Routes {
    router: Router<Api>,
    listed: Vec<Route>,
}

macro_rules! methods {
    ($($name:ident $method:ident),+) => {$(
        pub(crate) fn $name<T: 'static>(
            self,
            path: &str,
            permission: Permission,
            audit: Audit,
            handler: impl Handler<T, Api>,
        ) -> Self {
            self.with(Method::$method, path, permission, audit, routing::$name(handler))
        }
    )+};
}

impl Routes {
    methods!(get GET, head HEAD, post POST, put PUT, delete DELETE);

    fn with(
        mut self,
        method: Method,
        path: &str,
        permission: Permission,
        audit: Audit,
        handler: MethodRouter<Api>,
    ) -> Self {
        let guarded = handler.route_layer(from_fn_with_state((permission, audit), authorize));
        self.router = self.router.route(path, guarded);
        self.listed.push(Route {
            method,
            path: path.to_owned(),
            permission,
            audit,
        });
        self
    }

    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.router = self.router.merge(other.router);
        self.listed.extend(other.listed);
        self
    }

    /// Gives the handlers so far a value to extract.
    pub(crate) fn extension<T: Clone + Send + Sync + 'static>(mut self, value: T) -> Self {
        self.router = self.router.route_layer(Extension(value));
        self
    }

    pub(crate) fn into_list(self) -> Vec<Route> {
        self.listed
    }

    /// The service of these routes. `other` gets the requests that match none.
    pub(crate) fn into_router<T: 'static>(self, api: Api, other: impl Handler<T, Api>) -> Router {
        self.router
            .fallback(other.clone())
            .method_not_allowed_fallback(other)
            .with_state(api)
    }
}
