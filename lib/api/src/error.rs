//! The error of the HTTP API: a status code and Docker's message.
//!
//! The messages are exactly Docker's, with its capitals and full stops, because users and other
//! projects' tests know them. Errors of the cluster have SwarmKit's prefix
//! `rpc error: code = ... desc = ...` where Docker's daemon keeps it.

use core::fmt::Display;

use serde::{Deserialize, Serialize};
use swarm_model::error::{Code, ControlError, Reason};

/// An error response: the status code and the message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct HttpError {
    status: u16,
    message: String,
}

impl HttpError {
    /// An error with any HTTP status code.
    pub fn new(status: u16, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
        }
    }

    /// The error for a request that has something wrong in it: status 400.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(400, message)
    }

    /// The error for a value that SwarmKit, and not Docker's daemon, would refuse.
    pub(crate) fn invalid_argument(reason: impl Display) -> Self {
        ControlError::new(Code::InvalidArgument, reason.to_string()).into()
    }

    /// The error for a body that is not JSON or has a field of the wrong type.
    pub fn invalid_json(reason: impl Display) -> Self {
        Self::invalid(format!("invalid JSON: {reason}"))
    }

    /// The error for a query parameter, or a field with an address or identifier, that cannot be
    /// parsed.
    pub fn invalid_value(name: &str, value: &str) -> Self {
        Self::invalid(format!("invalid value for {name}: {value}"))
    }

    /// The error for a text that is not one of the permitted variants. `kind` is SwarmKit's name
    /// for them.
    pub(crate) fn unknown_variant(kind: &str, word: &str) -> Self {
        Self::invalid(format!("invalid {kind}: \"{word}\""))
    }

    /// The error for a field that is known but not supported, e.g. `ContainerSpec.Healthcheck`.
    pub fn unsupported(field: impl Display) -> Self {
        Self::new(501, format!("{field} is not supported yet"))
    }

    /// The error for a path or method that does not exist.
    pub fn no_route() -> Self {
        Self::new(404, "page not found")
    }

    /// The error for a network that does not exist.
    pub fn no_such_network(reference: &str) -> Self {
        Self::new(404, format!("network {reference} not found"))
    }

    /// The HTTP status code.
    pub fn status(&self) -> u16 {
        self.status
    }
}

impl From<ControlError> for HttpError {
    fn from(error: ControlError) -> Self {
        // Docker has no specific status for these errors.
        let is_the_daemons = matches!(error.reason, Some(Reason::NoLeader | Reason::CannotListen));
        let status = if is_the_daemons {
            500
        } else {
            cluster_status(error.code)
        };
        Self::new(status, cluster_text(&error))
    }
}

/// The HTTP status for an error of the cluster. Docker maps gRPC codes in this way: failed
/// preconditions are 400, and stale versions are 500.
fn cluster_status(code: Code) -> u16 {
    match code {
        Code::InvalidArgument | Code::FailedPrecondition => 400,
        Code::NotFound => 404,
        Code::AlreadyExists => 409,
        Code::PermissionDenied => 403,
        Code::Unauthenticated => 401,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::Aborted | Code::DeadlineExceeded | Code::Unknown => 500,
    }
}

/// The message for an error of the cluster. Docker's daemon itself looks up objects and knows the
/// state of its node, so its messages about these have no prefix. All other messages have
/// SwarmKit's prefix.
fn cluster_text(error: &ControlError) -> String {
    match error.code {
        _ if error.reason == Some(Reason::NoLeader) => {
            ControlError::new(Code::Unknown, error.message.clone()).rpc_text()
        }
        Code::NotFound | Code::Unavailable => error.message.clone(),
        _ if matches!(error.reason, Some(Reason::Ambiguous | Reason::CannotListen)) => {
            error.message.clone()
        }
        Code::InvalidArgument
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::Unimplemented
        | Code::DeadlineExceeded
        | Code::Unknown => error.rpc_text(),
    }
}

/// The body of every error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorResponse {
    /// The error message.
    pub message: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_the_cluster_have_dockers_status_and_message() {
        for (code, message, status, text) in [
            (Code::NotFound, "node x not found", 404, "node x not found"),
            (
                Code::Aborted,
                "update out of sequence",
                500,
                "rpc error: code = Unknown desc = update out of sequence",
            ),
            (
                Code::AlreadyExists,
                "name conflicts with an existing object: service web already exists",
                409,
                "rpc error: code = AlreadyExists desc = name conflicts with an existing object: service web already exists",
            ),
            (
                Code::FailedPrecondition,
                "attempting to demote the last manager of the swarm",
                400,
                "rpc error: code = FailedPrecondition desc = attempting to demote the last manager of the swarm",
            ),
            (Code::Unavailable, "locked", 503, "locked"),
        ] {
            let refusal = HttpError::from(ControlError::new(code, message));
            assert_eq!(
                (refusal.status(), refusal.to_string()),
                (status, text.to_owned())
            );
        }
        let no_leader = HttpError::from(ControlError::no_leader());
        let text = "rpc error: code = Unknown desc = The swarm does not have a leader.";
        assert_eq!(no_leader.status(), 500);
        assert!(no_leader.to_string().starts_with(text), "{no_leader}");
        let text = "manager stopped: failed to listen on remote API address: listen tcp";
        let port = ControlError::new(Code::FailedPrecondition, text);
        let port = HttpError::from(port.because(Reason::CannotListen));
        assert_eq!((port.status(), &*port.to_string()), (500, text));
        let ambiguous = ControlError::new(Code::InvalidArgument, "node x is ambiguous");
        let ambiguous = HttpError::from(ambiguous.because(Reason::Ambiguous));
        assert_eq!(ambiguous.status(), 400);
        assert_eq!(ambiguous.to_string(), "node x is ambiguous");
    }
}
