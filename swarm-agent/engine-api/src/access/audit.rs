//! The audit log: a line in the agent's log for every change, disclosure and refusal. A line has
//! names and paths, but no value from a query, a header or a body, which can contain passwords.
//!
//! Each route declares an [`Audit`]. While its handler runs, the functions of this module add names
//! to the line.

use std::{sync::Arc, time::Instant};

use axum::{extract::Request, http::StatusCode, response::Response};
use parking_lot::Mutex;
use swarm_model::types::FileKind;

use super::caller::{Caller, Recorded};
use crate::http::request::CreatedId;

/// The target of the lines, which the agent logs whatever its filter says.
pub const TARGET: &str = "audit";
/// A client chooses the length of a path, and that of a name that is refused.
const MAX_TEXT_CHARS: usize = 512;

/// The effect of a route on its subject, which decides whether a request leaves a line.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Audit {
    /// Leaves a line only if it is refused.
    Reads(Subject),
    /// Returns a token, a key, packets, or the content of a file or log.
    Discloses(Subject),
    Changes(Subject),
}

impl Audit {
    const fn subject(self) -> Subject {
        let (Self::Reads(subject) | Self::Discloses(subject) | Self::Changes(subject)) = self;
        subject
    }
}

/// The kind of object that a route is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Ban,
    Build,
    Container,
    File(FileKind),
    /// The node that has taken the request.
    Host,
    Image,
    Network,
    Node,
    Page,
    Plugin,
    Registry,
    Service,
    Swarm,
    Task,
    Traffic,
    User,
    Volume,
}

impl Subject {
    fn name(self) -> &'static str {
        match self {
            Self::Ban => "ban",
            Self::Build => "build",
            Self::Container => "container",
            Self::File(kind) => kind.name(),
            Self::Host => "host",
            Self::Image => "image",
            Self::Network => "network",
            Self::Node => "node",
            Self::Page => "page",
            Self::Plugin => "plugin",
            Self::Registry => "registry",
            Self::Service => "service",
            Self::Swarm => "swarm",
            Self::Task => "task",
            Self::Traffic => "traffic",
            Self::User => "user",
            Self::Volume => "volume",
        }
    }
}

/// A handler's additions to the line. Empty ones are left out.
#[derive(Debug, Default)]
struct Notes {
    object: String,
    id: String,
    fields: String,
    file: String,
    granted: String,
    had_no_effect: bool,
}

/// Shared with the entry, so that the line of an interrupted request has the names, too.
type SharedNotes = Arc<Mutex<Notes>>;

tokio::task_local! {
    static CURRENT: (Subject, SharedNotes);
}

fn note(edit: impl FnOnce(Subject, &mut Notes)) {
    let edited = CURRENT.try_with(|(subject, notes)| {
        edit(*subject, &mut notes.lock());
    });
    edited.unwrap_or_default(); // there is no line outside a handler
}

fn shortened(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}

/// Notes an object that the handler has looked up, if it is of the route's subject.
pub(crate) fn found(kind: Subject, id: &str, name: &str) {
    note(|subject, notes| {
        if subject == kind {
            (notes.id, notes.object) = (id.to_owned(), name.to_owned());
        }
    });
}

/// Notes the name of an object that has no identifier, or none yet.
pub(crate) fn named(name: &str) {
    note(|_, notes| notes.object = shortened(name));
}

/// Notes the fields that the request changes, by their names in the API.
pub(crate) fn fields(names: &[String]) {
    note(|_, notes| notes.fields = names.join(","));
}

/// Notes the path of a file in a container.
pub(crate) fn file(path: &str) {
    note(|_, notes| notes.file = shortened(path));
}

/// Notes the rights that a user or a link gets: a role, followed by its services.
pub(crate) fn granted(role: &str, services: &[String]) {
    let rights = format!("{role} {}", services.join(","));
    note(|_, notes| notes.granted = shortened(rights.trim_end()));
}

/// Notes that the request neither changes nor discloses anything, although its route can.
pub(crate) fn no_effect() {
    note(|_, notes| notes.had_no_effect = true);
}

/// A request in progress. It is recorded when it is dropped, because a change may take effect
/// although its client has left.
pub(crate) struct Entry<'a> {
    caller: &'a Caller,
    request: String,
    audit: Audit,
    status: Option<StatusCode>,
    notes: SharedNotes,
}

impl<'a> Entry<'a> {
    /// Begins the entry of a request that the page's port replies to without a route.
    pub(crate) fn begin(caller: &'a Caller, request: &Request) -> Self {
        let audit = if request.method().is_safe() {
            Audit::Reads(Subject::Page)
        } else {
            Audit::Changes(Subject::Page)
        };
        Self::of_route(caller, request, audit)
    }

    pub(super) fn of_route(caller: &'a Caller, request: &Request, audit: Audit) -> Self {
        let (method, path) = (request.method(), shortened(request.uri().path()));
        Self {
            caller,
            request: format!("{method} {path}"),
            audit,
            status: None,
            notes: SharedNotes::default(),
        }
    }

    /// Runs a handler, whose notes go to this entry.
    pub(super) async fn around(&self, handler: impl Future<Output = Response>) -> Response {
        let current = (self.audit.subject(), self.notes.clone());
        CURRENT.scope(current, handler).await
    }

    pub(crate) fn end(mut self, mut response: Response) -> Response {
        self.status = Some(response.status());
        if let Some(CreatedId(id)) = response.extensions_mut().remove() {
            let mut notes = self.notes.lock();
            if notes.id.is_empty() {
                notes.id = id;
            }
        }
        response
    }

    /// The first word of the line; `None` if the request leaves no line.
    fn result(&self, had_no_effect: bool) -> Option<&'static str> {
        match (self.status.map(|status| status.as_u16()), self.audit) {
            (Some(401 | 403 | 429), _) => Some("refused"),
            (_, Audit::Reads(_)) => None,
            (_, Audit::Discloses(_)) if had_no_effect => None,
            (Some(400..), _) => Some("failed"),
            (Some(_), _) if had_no_effect => Some("ignored"),
            (Some(_), _) => Some("done"),
            (None, _) => Some("interrupted"),
        }
    }
}

fn filled(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let notes = std::mem::take(&mut *self.notes.lock());
        let Some(result) = self.result(notes.had_no_effect) else {
            return;
        };
        let caller = self.caller;
        let is_known = self.status != Some(StatusCode::UNAUTHORIZED) && !caller.name.is_empty();
        let record = || {
            tracing::info!(
                target: TARGET,
                user = caller.name.as_str(),
                role = is_known.then(|| caller.role.name()),
                source = caller.source.as_str(),
                request = self.request.as_str(),
                kind = self.audit.subject().name(),
                object = filled(&notes.object),
                id = filled(&notes.id),
                fields = filled(&notes.fields),
                file = filled(&notes.file),
                granted = filled(&notes.granted),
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
