//! Identifies the caller of a request. The connection identifies the peer. A follower that forwards
//! a call to the leader names the original caller in headers. These headers are accepted from
//! managers only, and `middleware` checks that the sender still is a manager, because its
//! certificate stays valid after its removal.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderValue};
use swarm_model::{
    error::{Code, ControlError},
    id::NodeId,
    types::Role,
};
use swarm_proto::tls::Peer;
use tonic::{Request, Status};

use super::refuse;

const NODE: &str = "swarm-forwarded-node";
const ROLE: &str = "swarm-forwarded-role";
const ADDR: &str = "swarm-forwarded-addr";
const FORWARDED: &str = "swarm-forwarded";

/// Where a connection comes from.
#[derive(Clone, Debug)]
pub(crate) enum Origin {
    /// The unix socket: the agent of this host, trusted by the permissions of the file.
    Local,
    /// The TCP port. A joining node has no certificate yet.
    Remote {
        addr: SocketAddr,
        peer: Option<Peer>,
    },
}

/// The caller of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) principal: Principal,
    /// The address that the call comes from; `None` for this host.
    pub(crate) addr: Option<IpAddr>,
    /// The manager that forwarded the call and vouches for the caller's identity.
    pub(crate) via: Option<NodeId>,
}

/// Identity of a caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Principal {
    /// This host's agent.
    Local,
    /// A node with a certificate.
    Node { id: NodeId, role: Role },
    /// A caller without a certificate.
    Anonymous,
}

impl Caller {
    /// The caller at the other end of the connection.
    pub(crate) fn direct(origin: &Origin) -> Self {
        let (addr, peer) = match origin {
            Origin::Local => (None, None),
            Origin::Remote { addr, peer } => (Some(addr.ip()), peer.as_ref()),
        };
        let node = |peer: &Peer| Principal::Node {
            id: peer.node_id.clone(),
            role: peer.role,
        };
        let without_certificate = match origin {
            Origin::Local => Principal::Local,
            Origin::Remote { .. } => Principal::Anonymous,
        };
        Self {
            principal: peer.map_or(without_certificate, node),
            addr,
            via: None,
        }
    }

    /// The caller at the other end of the connection, or the one in the headers if the other end is
    /// a manager.
    pub(crate) fn of(origin: &Origin, headers: &HeaderMap) -> Self {
        let direct = Self::direct(origin);
        match direct.principal {
            Principal::Node {
                id,
                role: Role::Manager,
            } if headers.contains_key(FORWARDED) => Self::from_headers(headers, id),
            Principal::Local | Principal::Node { .. } | Principal::Anonymous => direct,
        }
    }

    fn from_headers(headers: &HeaderMap, via: NodeId) -> Self {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let role = match text(ROLE) {
            Some("manager") => Some(Role::Manager),
            Some("worker") => Some(Role::Worker),
            Some(_) | None => None,
        };
        let id = text(NODE).and_then(|id| id.parse::<NodeId>().ok());
        Self {
            principal: match (id, role) {
                (Some(id), Some(role)) if !id.is_empty() => Principal::Node { id, role },
                (_, _) => Principal::Anonymous,
            },
            addr: text(ADDR).and_then(|addr| addr.parse().ok()),
            via: Some(via),
        }
    }

    /// Names this caller in the headers of a call that is forwarded. The local agent is named as
    /// `this_node`, because it acts with its manager's identity.
    pub(crate) fn set_forwarded_headers(&self, headers: &mut HeaderMap, this_node: &NodeId) {
        for name in [NODE, ROLE, ADDR, FORWARDED] {
            headers.remove(name);
        }
        let mut set = |name: &'static str, text: &str| {
            if let Ok(value) = HeaderValue::from_str(text) {
                headers.insert(name, value);
            }
        };
        set(FORWARDED, "1");
        match &self.principal {
            Principal::Local => {
                set(NODE, this_node.as_str());
                set(ROLE, "manager");
            }
            Principal::Node { id, role } => {
                set(NODE, id.as_str());
                set(
                    ROLE,
                    match role {
                        Role::Manager => "manager",
                        Role::Worker => "worker",
                    },
                );
            }
            Principal::Anonymous => {}
        }
        if let Some(addr) = self.addr {
            set(ADDR, &addr.to_string());
        }
    }

    /// The role that decides which calls are allowed. The local agent has its manager's role.
    pub(crate) fn role(&self) -> Option<Role> {
        match &self.principal {
            Principal::Local => Some(Role::Manager),
            Principal::Node { role, .. } => Some(*role),
            Principal::Anonymous => None,
        }
    }

    /// The calling node. Refuses callers without a certificate.
    pub(crate) fn node(&self) -> Result<&NodeId, ControlError> {
        match &self.principal {
            Principal::Node { id, .. } => Ok(id),
            Principal::Local | Principal::Anonymous => Err(ControlError::new(
                Code::Unauthenticated,
                "this call needs the certificate of a node",
            )),
        }
    }
}

/// The caller that `middleware` attached to the request.
pub(crate) fn of_request<T>(request: &Request<T>) -> Result<Caller, Status> {
    request
        .extensions()
        .get::<Caller>()
        .cloned()
        .ok_or_else(|| Status::internal("the call was not authorized"))
}

/// The node that makes the request.
pub(crate) fn node_of<T>(request: &Request<T>) -> Result<NodeId, Status> {
    of_request(request)?.node().cloned().map_err(refuse)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(role: Option<Role>) -> Origin {
        Origin::Remote {
            addr: SocketAddr::from(([10, 0, 0, 9], 40_000)),
            peer: role.map(|role| Peer {
                node_id: "a".repeat(25).parse().unwrap(),
                role,
                cluster: String::new(),
                not_before_secs: 0,
                not_after_secs: 0,
            }),
        }
    }

    /// Headers that name another caller are ignored from workers and accepted from managers.
    #[test]
    fn only_managers_may_name_another_caller() {
        let other: NodeId = "b".repeat(25).parse().unwrap();
        let caller = Caller {
            principal: Principal::Node {
                id: other.clone(),
                role: Role::Worker,
            },
            addr: Some(IpAddr::from([10, 0, 0, 3])),
            via: None,
        };
        let own: NodeId = "a".repeat(25).parse().unwrap();
        let mut headers = HeaderMap::new();
        caller.set_forwarded_headers(&mut headers, &NodeId::default());
        let seen = |origin: &Origin| Caller::of(origin, &headers);
        let forwarded = Caller {
            via: Some(own.clone()),
            ..caller
        };
        assert_eq!(seen(&remote(Some(Role::Manager))), forwarded);
        assert_eq!(seen(&remote(Some(Role::Worker))).node(), Ok(&own));
        assert_eq!(seen(&remote(None)).principal, Principal::Anonymous);
    }
}
