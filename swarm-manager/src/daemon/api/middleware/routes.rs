//! The table of gRPC paths: who may call each, which manager serves it, and how large its message
//! may be.

use swarm_model::{
    ca::{Method, may_call},
    error::{Code, ControlError},
};
use swarm_proto::MAX_MESSAGE_BYTES;

use crate::daemon::api::caller::{Caller, Principal};

/// Largest message of most calls.
const MAX_SMALL_BYTES: usize = 64 * 1024;
/// Size of the header that gRPC puts before a message.
const FRAME_BYTES: usize = 5;

/// The properties of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Route {
    /// The group of calls that it belongs to; `None` if only the local agent may call it.
    pub(super) method: Option<Method>,
    /// Whether the leader serves it.
    pub(super) leader: bool,
    /// Whether the caller sends a stream of messages, or the response lasts as long as one.
    pub(super) streams: bool,
    /// Whether a follower forwards it on a connection of its own. A reader that is slow uses up the
    /// HTTP/2 window of its connection, and the shared one carries heartbeats.
    pub(super) bulk: bool,
}

impl Route {
    /// Largest message that is accepted from a caller. Only specifications, Raft messages and
    /// messages of the local agent are large.
    pub(super) fn max_message_bytes(self, caller: &Principal) -> usize {
        let large = match self.method {
            Some(Method::Control) => true,
            Some(Method::Raft) => !self.leader,
            Some(_) | None => *caller == Principal::Local,
        };
        FRAME_BYTES
            + if large {
                MAX_MESSAGE_BYTES
            } else {
                MAX_SMALL_BYTES
            }
    }
}

/// Looks a path up. The router responds to unknown ones with "unimplemented".
pub(super) fn route(path: &str) -> Option<Route> {
    let (service, name) = path.strip_prefix("/swarm.v1.")?.split_once('/')?;
    let (method, leader) = match (service, name) {
        // Every manager reports to its own host's agent what it has applied. It could not refuse a
        // manager that was removed meanwhile.
        ("Local", _) | ("Control", "Watch" | "ListPastEvents") => (None, false),
        ("Control", _) | ("Agents", "Call" | "Open" | "TestNetwork") => {
            (Some(Method::Control), true)
        }
        ("Dispatcher" | "Agents", _) => (Some(Method::DispatcherSession), true),
        ("Logs", "Subscribe") => (Some(Method::LogsSubscribe), true),
        ("Logs", _) => (Some(Method::LogsPublish), true),
        ("Ca", "GetRootCertificate") => (Some(Method::CaGetRoot), false),
        ("Ca", "IssueNodeCertificate") => (Some(Method::CaIssue), true),
        ("Ca", "RenewNodeCertificate") => (Some(Method::CaRenew), true),
        ("Raft", "Join" | "Leave") => (Some(Method::Raft), true),
        ("Raft", _) => (Some(Method::Raft), false),
        (_, _) => return None,
    };
    let bulk = matches!(
        (service, name),
        ("Agents", "Open" | "FetchBlob" | "FetchVolume" | "Reply")
    );
    let streams = matches!(
        (service, name),
        ("Dispatcher", "Session")
            | ("Local", "Restore")
            | ("Logs", "Publish")
            | ("Raft", "AppendStream" | "InstallSnapshot")
    );
    Some(Route {
        method,
        leader,
        streams: streams || bulk,
        bulk,
    })
}

/// Whether a call only reads.
pub(super) fn is_read(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    ["Get", "List", "Find", "Plan"]
        .iter()
        .any(|verb| name.starts_with(verb))
        || name == "Subscribe"
}

/// Refuses calls that the caller's role does not allow.
pub(super) fn admit(caller: &Caller, route: Route) -> Result<(), ControlError> {
    let allowed = match route.method {
        None => caller.principal == Principal::Local,
        Some(method) => may_call(caller.role(), method),
    };
    if allowed {
        return Ok(());
    }
    Err(match caller.principal {
        Principal::Anonymous => ControlError::new(
            Code::Unauthenticated,
            "this call needs the certificate of a node",
        ),
        Principal::Local | Principal::Node { .. } => {
            denied("the role of the caller does not allow this call")
        }
    })
}

pub(super) fn denied(text: &str) -> ControlError {
    ControlError::new(Code::PermissionDenied, text)
}

#[cfg(test)]
mod tests {
    use swarm_model::{id::NodeId, types::Role};

    use super::*;

    fn outcome(principal: Principal, path: &str) -> Result<(), Code> {
        let caller = Caller {
            principal,
            addr: None,
            via: None,
        };
        let route = route(path).expect("the path is known");
        admit(&caller, route).map_err(|error| error.code)
    }

    #[test]
    fn every_service_admits_only_its_callers() {
        let node = |role| Principal::Node {
            id: NodeId::default(),
            role,
        };
        let rows = [
            // path, anonymous, worker, manager, local
            ("/swarm.v1.Ca/GetRootCertificate", true, true, true, true),
            ("/swarm.v1.Ca/IssueNodeCertificate", true, true, true, true),
            ("/swarm.v1.Ca/RenewNodeCertificate", false, true, true, true),
            ("/swarm.v1.Dispatcher/Session", false, true, true, true),
            ("/swarm.v1.Logs/Publish", false, true, true, true),
            ("/swarm.v1.Logs/Subscribe", false, false, true, true),
            ("/swarm.v1.Agents/Listen", false, true, true, true),
            ("/swarm.v1.Agents/Reply", false, true, true, true),
            ("/swarm.v1.Agents/Call", false, false, true, true),
            ("/swarm.v1.Agents/Open", false, false, true, true),
            ("/swarm.v1.Agents/FetchBlob", false, true, true, true),
            ("/swarm.v1.Agents/GetSecret", false, true, true, true),
            ("/swarm.v1.Agents/TestNetwork", false, false, true, true),
            ("/swarm.v1.Agents/TestNode", false, true, true, true),
            ("/swarm.v1.Agents/GetFindings", false, true, true, true),
            ("/swarm.v1.Control/GetCluster", false, false, true, true),
            ("/swarm.v1.Raft/AppendEntries", false, false, true, true),
            ("/swarm.v1.Raft/AppendStream", false, false, true, true),
            ("/swarm.v1.Control/GetBackup", false, false, true, true),
            (
                "/swarm.v1.Control/ListPastEvents",
                false,
                false,
                false,
                true,
            ),
            ("/swarm.v1.Local/Init", false, false, false, true),
            ("/swarm.v1.Local/Restore", false, false, false, true),
        ];
        for (path, anonymous, worker, manager, local) in rows {
            let seen = [
                outcome(Principal::Anonymous, path).is_ok(),
                outcome(node(Role::Worker), path).is_ok(),
                outcome(node(Role::Manager), path).is_ok(),
                outcome(Principal::Local, path).is_ok(),
            ];
            assert_eq!(seen, [anonymous, worker, manager, local], "{path}");
        }
        let refusal = outcome(Principal::Anonymous, "/swarm.v1.Control/GetCluster");
        assert_eq!(refusal, Err(Code::Unauthenticated));
    }
}
