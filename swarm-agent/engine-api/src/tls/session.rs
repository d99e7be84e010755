//! A connection of a user, and its requests.

use std::{collections::HashMap, sync::Arc};

use axum::{Router, body::Body, extract::Request, response::Response};
use hyper::upgrade::OnUpgrade;
use parking_lot::Mutex;
use swarm_api::HttpError;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tower::ServiceExt as _;

use super::handshake::Certificate;
use crate::{
    Api,
    access::{Caller, NotAdmitted},
    remote::{End, Login, Quota, Rights, last_reply, serve_until},
    server,
};

/// The connections of all users.
pub(super) struct Sessions {
    api: Api,
    routes: Router,
    /// By fingerprint. Only a certificate of the users' root adds an entry.
    quotas: Mutex<HashMap<String, Quota>>,
}

struct Session {
    api: Api,
    routes: Router,
    login: Login,
    /// Still without the rights, which each request gets anew.
    caller: Caller,
    quota: Quota,
    /// Why the connection was not admitted.
    refusal: Option<HttpError>,
}

impl Sessions {
    pub(super) fn new(api: Api) -> Self {
        Self {
            routes: server::service(api.clone()),
            api,
            quotas: Mutex::default(),
        }
    }

    /// A client that is not admitted gets the reason, unless `overdue` comes first.
    pub(super) async fn serve(
        &self,
        stream: TlsStream<TcpStream>,
        Certificate { name, fingerprint }: Certificate,
        mut caller: Caller,
        mut overdue: End,
    ) {
        let quota = self.quota(&fingerprint);
        caller.refusals = quota.refusals.clone();
        let rights = Rights::OfUser(fingerprint);
        let login = Login::new(name, rights);
        let admitted = tokio::select! {
            admitted = login.admit(&self.api, &quota) => admitted,
            () = &mut overdue => return,
        };
        let (refusal, end) = match admitted {
            Ok((_, end)) => (None, end),
            Err(refusal) => (Some(refusal), overdue),
        };
        let session = Arc::new(Session {
            api: self.api.clone(),
            routes: self.routes.clone(),
            login,
            caller,
            quota,
            refusal,
        });
        serve_until(end, stream, move |request| session.clone().handle(request)).await;
    }

    fn quota(&self, fingerprint: &str) -> Quota {
        let mut quotas = self.quotas.lock();
        quotas.entry(fingerprint.to_owned()).or_default().clone()
    }
}

impl Session {
    async fn handle(self: Arc<Self>, request: Request) -> Response {
        let grant = match self.refusal.clone() {
            Some(refusal) => Err(refusal),
            None => self.login.grant(&self.api).await,
        };
        match grant {
            Ok(grant) => {
                let caller = (self.caller.clone(), &self.login);
                self.quota.call(&self.routes, request, caller, grant).await
            }
            Err(refusal) => self.refuse(request, refusal).await,
        }
    }

    /// The reply has the headers of all others, by which clients choose a version of the API.
    async fn refuse(&self, request: Request, refusal: HttpError) -> Response {
        let mut request = request.map(|_| Body::empty());
        request.extensions_mut().remove::<OnUpgrade>();
        request.extensions_mut().insert(self.caller.clone());
        request.extensions_mut().insert(NotAdmitted(refusal));
        let Ok(response) = self.routes.clone().oneshot(request).await;
        last_reply(response)
    }
}
