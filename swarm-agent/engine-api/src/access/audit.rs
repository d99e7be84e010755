//! The audit log: a line in the agent's log for every change, exec and refusal. It has names and
//! paths, but nothing of a query, a header or a body, which can contain passwords.

use std::time::Instant;

use axum::{
    extract::Request,
    http::{StatusCode, header},
    response::Response,
};

use super::caller::{Caller, Recorded};
use crate::http::request::Subject;

/// The target of the lines, which the agent logs whatever its filter says.
pub const TARGET: &str = "audit";
/// A client chooses the length of a path.
const MAX_PATH_LEN: usize = 512;

/// A request in progress. It is recorded when it is dropped, because a change may take effect
/// although its client has left.
pub(crate) struct Entry<'a> {
    caller: &'a Caller,
    request: String,
    /// An upgraded connection can write, whatever its method is.
    changes: bool,
    status: Option<StatusCode>,
    subject: Subject,
}

impl<'a> Entry<'a> {
    pub(crate) fn begin(caller: &'a Caller, request: &Request) -> Self {
        let (method, path) = (request.method(), request.uri().path());
        Self {
            caller,
            request: format!("{method} {path:.MAX_PATH_LEN$}"),
            changes: !method.is_safe() || request.headers().contains_key(header::UPGRADE),
            status: None,
            subject: Subject::default(),
        }
    }

    pub(crate) fn end(mut self, mut response: Response) -> Response {
        self.status = Some(response.status());
        self.subject = response.extensions_mut().remove().unwrap_or_default();
        response
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let result = match self.status.map(|status| status.as_u16()) {
            Some(401 | 403 | 429) => "refused",
            _ if !self.changes => return,
            Some(400..) => "failed",
            Some(_) => "done",
            None => "interrupted",
        };
        let (caller, Subject { object, fields }) = (self.caller, &self.subject);
        let is_known = self.status != Some(StatusCode::UNAUTHORIZED) && !caller.name.is_empty();
        let record = || {
            tracing::info!(
                target: TARGET,
                user = caller.name.as_str(),
                role = is_known.then(|| caller.role.name()),
                source = caller.source.as_str(),
                request = self.request.as_str(),
                object = Some(object.as_str()).filter(|it| !it.is_empty()),
                fields = (!fields.is_empty()).then(|| fields.join(",")),
                status = self.status.map(|status| status.as_u16()),
                "{result}"
            );
        };
        if result == "refused" {
            limited(caller, record);
        } else {
            record();
        }
    }
}

/// Records a connection that was refused before its first request.
pub(crate) fn refused_connection(caller: &Caller, reason: &str) {
    let source = caller.source.as_str();
    limited(
        caller,
        || tracing::info!(target: TARGET, source, reason, "refused"),
    );
}

fn limited(caller: &Caller, record: impl FnOnce()) {
    let recorded = caller.refusals.count(Instant::now());
    if recorded != Recorded::No {
        record();
    }
    if recorded == Recorded::Last {
        let (user, source) = (caller.name.as_str(), caller.source.as_str());
        tracing::info!(target: TARGET, user, source, "too many refusals: omitting some for up to 10 s");
    }
}
