//! What the connections of one user, or of one session of the page, share on one manager.

use std::{sync::Arc, time::Duration};

use axum::{
    BoxError, Router,
    body::{Body, to_bytes},
    extract::Request,
    response::Response,
};
use futures::stream;
use swarm_api::HttpError;
use swarm_model::{limits::MAX_SERVICE_BYTES, requests::Grant};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tower::ServiceExt as _;

use super::Login;
use crate::{
    Role,
    access::{Caller, Refusals},
};

/// `docker stats` needs one for each container.
const MAX_CONNECTIONS: usize = 256;
/// The requests of a role below `admin` that are worked on at once. A stream counts only until its
/// header is sent.
const MAX_REQUESTS: usize = 4;
/// The largest body that such a role may send is the specification of a service or a config.
const MAX_BODY_BYTES: usize = 2 * MAX_SERVICE_BYTES;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub(crate) struct Quota {
    connections: Arc<Semaphore>,
    turns: Arc<Semaphore>,
    pub(crate) refusals: Refusals,
}

impl Default for Quota {
    fn default() -> Self {
        Self {
            connections: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            turns: Arc::new(Semaphore::new(MAX_REQUESTS)),
            refusals: Refusals::default(),
        }
    }
}

impl Quota {
    pub(super) fn connection(&self, name: &str) -> Result<OwnedSemaphorePermit, HttpError> {
        self.connections.clone().try_acquire_owned().map_err(|_| {
            let limit = format!("the limit is {MAX_CONNECTIONS}");
            HttpError::new(
                429,
                format!("user {name} has too many connections: {limit}"),
            )
        })
    }

    /// Passes a request to the routes, with the rights of `grant`.
    pub(crate) async fn call(
        &self,
        routes: &Router,
        mut request: Request,
        (caller, login): (Caller, &Login),
        grant: Grant,
    ) -> Response {
        let role = grant.role;
        request.extensions_mut().insert(Caller {
            role,
            services: grant.services,
            allows_host_root: grant.allows_host_root,
            allows_logs: grant.allows_logs,
            sources: login.sources(),
            ..caller
        });
        let _turn = if role == Role::Admin {
            None
        } else {
            request = request.map(bounded);
            Some(self.turns.acquire().await)
        };
        let Ok(response) = routes.clone().oneshot(request).await;
        response
    }
}

/// The body is read only if the handler wants it, so a refusal does not wait for it.
fn bounded(body: Body) -> Body {
    Body::from_stream(stream::once(async {
        let whole = timeout(BODY_TIMEOUT, to_bytes(body, MAX_BODY_BYTES)).await;
        Ok::<_, BoxError>(whole??)
    }))
}
