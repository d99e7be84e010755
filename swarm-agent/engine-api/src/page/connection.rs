//! A browser's connection. It belongs to the session of its latest request and ends with it, which
//! also ends a stream or a WebSocket. A connection without a session gets one reply.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::Request,
    http::{HeaderMap, Method, StatusCode, header, request::Parts},
    response::{IntoResponse as _, Response},
};
use futures::FutureExt as _;
use swarm_api::{
    HttpError,
    json::rfc3339,
    swarm::extensions::page::{PageLogin, PageSession, SESSION_PATH},
    version,
};
use swarm_model::requests::Grant;
use tokio::{
    net::TcpStream,
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    Bundle,
    certificate::Certificate,
    guard::{self, Guard},
    sessions::{Holder, SESSION_LIFETIME, Session, Sessions},
    store::Store,
};
use crate::{
    Api,
    access::{Caller, audit},
    http::{
        error::ApiError,
        request::{json_body, now, random_hex},
        websocket::protocols,
    },
    remote::{End, Transport, last_reply, serve_until},
    state::page::FromBrowser,
};

const KEY_HEADER: &str = "x-swarm-key";
/// A script cannot set the headers of a WebSocket, so its key is in the name of a subprotocol.
const KEY_PROTOCOL: &str = "swarm.key.";
const MAX_LOGIN_BYTES: usize = 1024;
/// How long the reply to a login or logout may take, which no session keeps the connection for.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// What all connections share.
pub(super) struct Site {
    pub(super) api: Api,
    pub(super) routes: Router,
    pub(super) bundle: Bundle,
    pub(super) guard: Guard,
    pub(super) tls: Option<Certificate>,
    pub(super) sessions: Sessions,
    pub(super) store: Store,
}

struct Connection {
    site: Arc<Site>,
    /// The client as long as it is unknown.
    caller: Caller,
    /// Replaces the connection's end.
    ends: mpsc::UnboundedSender<End>,
}

impl Site {
    /// Does nothing unless the page is set to stay on.
    pub(super) async fn save_sessions(self: &Arc<Self>) {
        let site = self.clone();
        let current = move || site.sessions.saved(now());
        self.store.save_sessions(current).await;
    }

    pub(super) async fn serve(self: Arc<Self>, stream: TcpStream, caller: Caller, mut end: End) {
        let Some(acceptor) = self.tls.as_ref().map(|it| it.acceptor.clone()) else {
            return self.serve_http(stream, caller, end).await;
        };
        let accepted = tokio::select! {
            accepted = acceptor.accept(stream) => accepted,
            () = &mut end => return,
        };
        match accepted {
            Ok(stream) => self.serve_http(stream, caller, end).await,
            Err(error) => audit::refused_connection(&caller, &error.to_string()),
        }
    }

    async fn serve_http(self: Arc<Self>, stream: impl Transport, caller: Caller, mut end: End) {
        let (ends, mut newer) = mpsc::unbounded_channel();
        let connection = Arc::new(Connection {
            site: self,
            caller,
            ends,
        });
        let latest_end = async move {
            loop {
                tokio::select! {
                    biased;
                    Some(next) = newer.recv() => end = next,
                    () = &mut end => return,
                }
            }
        };
        let handle = move |request| connection.clone().handle(request);
        serve_until(latest_end, stream, handle).await;
    }
}

impl Connection {
    async fn handle(self: Arc<Self>, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let mut caller = self.caller.clone();
        let mut response = match self.route(&head, body, &mut caller).await {
            Ok(response) => response,
            Err(error) => recorded(&caller, &head, ApiError::from(error).into_response()),
        };
        guard::add_headers(response.headers_mut());
        response
    }

    /// Fills `caller` in as it becomes known.
    async fn route(
        &self,
        head: &Parts,
        body: Body,
        caller: &mut Caller,
    ) -> Result<Response, HttpError> {
        let Site { api, routes, .. } = &*self.site;
        let cookie = Cookie {
            port: self.site.guard.check(&head.method, &head.headers)?,
            is_secure: self.site.tls.is_some(),
        };
        let path = head.uri.path();
        if matches!(head.method, Method::GET | Method::HEAD) && Bundle::covers(path) {
            let file = self.site.bundle.serve(path, &head.headers).await;
            let file = file.unwrap_or_else(|error| ApiError::from(error).into_response());
            return Ok(last_reply(file));
        }
        let is_session = version::split_path(path).is_ok_and(|(_, path)| path == SESSION_PATH);
        if is_session && head.method == Method::POST {
            return self.log_in(head, body, &cookie, caller).await;
        }
        let session = self.session(&head.headers, &cookie)?;
        let Holder { login, role } = &session.holder;
        (caller.name, caller.role) = (login.name.clone(), *role);
        caller.refusals = session.quota.refusals.clone();
        // This needs no leader, so it comes before the rights.
        if is_session && head.method == Method::DELETE {
            self.leave_session(&head.headers, &cookie).await;
            let set = [(header::SET_COOKIE, cookie.set("", Duration::ZERO))];
            let reply = (StatusCode::NO_CONTENT, set).into_response();
            return Ok(recorded(caller, head, reply));
        }
        let admitted = login.admit(api, &session.quota).await;
        if admitted.as_ref().is_err_and(|error| error.status() == 401) {
            self.leave_session(&head.headers, &cookie).await;
        }
        let (grant, revoked) = admitted?;
        self.end_with(until_ended(Connected::to(&session), revoked).boxed());
        if is_session && head.method == Method::GET {
            return Ok(json_body(StatusCode::OK, &describe(&session, &grant)));
        }
        let mut request = Request::from_parts(head.clone(), body);
        request.extensions_mut().insert(FromBrowser);
        let called = session
            .quota
            .call(routes, request, (caller.clone(), login), grant);
        Ok(called.await)
    }

    fn session(&self, headers: &HeaderMap, cookie: &Cookie) -> Result<Arc<Session>, HttpError> {
        let key = headers.get(KEY_HEADER).and_then(|it| it.to_str().ok());
        let key = key.or_else(|| protocols(headers).find_map(|it| it.strip_prefix(KEY_PROTOCOL)));
        let find = |value| self.site.sessions.find([value, key?], now());
        let found = cookie.values(headers).into_iter().find_map(find);
        let text = "not logged in: run \"swarm-manager ui\", and open its link";
        found.ok_or_else(|| HttpError::new(401, text))
    }

    async fn log_in(
        &self,
        head: &Parts,
        body: Body,
        cookie: &Cookie,
        caller: &mut Caller,
    ) -> Result<Response, HttpError> {
        let Site { api, sessions, .. } = &*self.site;
        // Every bad login is a refusal, whose lines in the audit log have a rate limit.
        let text = "this link has been used or has expired: run \"swarm-manager ui\" for a new one";
        let invalid = || HttpError::new(401, text);
        let body = to_bytes(body, MAX_LOGIN_BYTES).await.unwrap_or_default();
        let PageLogin { token } = serde_json::from_slice(&body).map_err(|_| invalid())?;
        let Holder { login, role } = sessions.link(&token, now()).ok_or_else(invalid)?;
        (caller.name, caller.role) = (login.name.clone(), role);
        // If the leader cannot be asked, the link stays valid.
        let grant = login.grant(api).await?;
        let (value, key) = (random_hex()?, random_hex()?);
        let session = sessions.begin(&token, [&value, &key], &grant, now());
        let described = describe(&*session.ok_or_else(invalid)?, &grant);
        // The browser is about to replace the cookie of its earlier session.
        self.leave_session(&head.headers, cookie).await;
        let set = [(header::SET_COOKIE, cookie.set(&value, SESSION_LIFETIME))];
        let reply = json_body(StatusCode::CREATED, &PageSession { key, ..described });
        Ok(recorded(caller, head, (set, reply).into_response()))
    }

    /// Ends the session of the request's cookie, but not this connection before its reply.
    async fn leave_session(&self, headers: &HeaderMap, cookie: &Cookie) {
        self.end_with(sleep(REPLY_TIMEOUT).boxed());
        for value in cookie.values(headers) {
            self.site.sessions.end(value, now());
        }
        self.site.save_sessions().await;
    }

    fn end_with(&self, end: End) {
        // The connection may have ended.
        drop(self.ends.send(end));
    }
}

/// Counts a connection for its session until it is dropped.
struct Connected(Arc<Session>);

impl Connected {
    fn to(session: &Arc<Session>) -> Self {
        session.connect();
        Self(Arc::clone(session))
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.0.disconnect(now());
    }
}

async fn until_ended(connected: Connected, revoked: End) {
    let session = &connected.0;
    let logged_out = session.ended.run_until_cancelled(revoked);
    drop(timeout(session.expires_at.since(now()), logged_out).await);
}

/// Writes a reply that no route has made to the audit log, as routes do with theirs.
fn recorded(caller: &Caller, head: &Parts, reply: Response) -> Response {
    let request = Request::from_parts(head.clone(), Body::empty());
    last_reply(audit::Entry::begin(caller, &request).end(reply))
}

fn describe(session: &Session, grant: &Grant) -> PageSession {
    PageSession {
        key: String::new(),
        name: session.holder.login.name.clone(),
        role: grant.role.to_string(),
        services: grant.services.iter().map(ToString::to_string).collect(),
        allows_logs: grant.allows_logs,
        expires_at: rfc3339(session.expires_at.min(grant.expires_at)),
    }
}

/// A session's cookie. Its name has the port, or tunnels to two swarms would share one cookie.
struct Cookie {
    port: u16,
    is_secure: bool,
}

impl Cookie {
    fn prefix(&self) -> String {
        format!("swarm-session-{}=", self.port)
    }

    /// The value of `Set-Cookie`.
    fn set(&self, value: &str, lifetime: Duration) -> String {
        let (prefix, seconds) = (self.prefix(), lifetime.as_secs());
        let secure = if self.is_secure { "; Secure" } else { "" };
        format!("{prefix}{value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}")
    }

    /// There can be several, because a server on another port can set one of the same name.
    fn values<'a>(&self, headers: &'a HeaderMap) -> Vec<&'a str> {
        let (prefix, lists) = (self.prefix(), headers.get_all(header::COOKIE).into_iter());
        // Other servers' cookies need not be text.
        let pairs = lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b';'));
        let values =
            pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().strip_prefix(&prefix));
        values.collect()
    }
}
