//! Converts the store's errors to Docker's error messages.

use alloc::{format, string::String};

use crate::{
    error::{Code, ControlError, Reason},
    id::ServiceId,
    store::{Conflict, StoreError},
    types::{FileKind, PublishMode, START_AFTER_LABEL},
};

/// Refusal to demote a manager without which the others would have no quorum.
pub const LOSS_OF_QUORUM: &str =
    "can't remove member from the raft: this would result in a loss of quorum";

/// Refusal to demote the last manager.
const LAST_MANAGER: &str = "attempting to demote the last manager of the swarm";

impl From<StoreError> for ControlError {
    /// The texts SwarmKit gives for a lost race.
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Stale { .. } => Self::new(Code::Aborted, "update out of sequence"),
            StoreError::NameTaken { kind, name } => Self::new(
                Code::AlreadyExists,
                format!("name conflicts with an existing object: {kind} {name} already exists"),
            ),
            StoreError::Overtaken(conflict) => conflict.into(),
            StoreError::SecondCluster { .. } => {
                Self::new(Code::FailedPrecondition, format!("{error}"))
            }
        }
    }
}

impl From<Conflict> for ControlError {
    fn from(conflict: Conflict) -> Self {
        let (code, text) = match conflict {
            Conflict::NoNetwork(id) => (Code::NotFound, format!("network {id} not found")),
            Conflict::NoIngress => (
                Code::FailedPrecondition,
                "service needs ingress network, but no ingress network is present".into(),
            ),
            Conflict::PortTaken {
                port,
                holder,
                name,
                mode,
            } => {
                let text = port_taken(port, &holder, &name, mode);
                return Self::new(Code::InvalidArgument, text).because(Reason::PortInUse);
            }
            Conflict::SecondIngress(id) => {
                let text = format!("ingress network ({id}) is already present");
                return Self::new(Code::AlreadyExists, text).because(Reason::IngressPresent);
            }
            Conflict::SubnetTaken {
                subnet,
                holder,
                name,
            } => (
                Code::FailedPrecondition,
                format!("subnet {subnet} overlaps with network {name} ({holder})"),
            ),
            Conflict::IngressInUse(user) => (
                Code::FailedPrecondition,
                format!("ingress network cannot be removed because service {user} depends on it"),
            ),
            Conflict::NetworkInUse { network, user } => (
                Code::FailedPrecondition,
                format!("network {network} is in use by service {user}"),
            ),
            Conflict::NetworkHasContainer {
                network,
                container,
                node,
            } => (
                Code::FailedPrecondition,
                format!("network {network} is in use by container {container:.12} on node {node}"),
            ),
            Conflict::NoFile { kind, name } => (
                Code::InvalidArgument,
                format!("{} not found: {name}", kind.name()),
            ),
            Conflict::FileInUse { kind, name, users } => {
                (Code::InvalidArgument, file_in_use(kind, &name, &users))
            }
            Conflict::StartCycle(_) => (
                Code::InvalidArgument,
                format!("label {START_AFTER_LABEL}: {conflict}"),
            ),
            Conflict::LastManager { others_promoted } => return last_manager(others_promoted),
        };
        Self::new(code, text)
    }
}

fn port_taken(port: u16, holder: &ServiceId, name: &str, mode: PublishMode) -> String {
    let how = match mode {
        PublishMode::Ingress => "an ingress port",
        PublishMode::Host => "a host-published port",
    };
    format!("port '{port}' is already in use by service '{name}' ({holder}) as {how}")
}

fn file_in_use(kind: FileKind, name: &str, users: &[String]) -> String {
    let services = if users.len() == 1 {
        "service"
    } else {
        "services"
    };
    let (kind, users) = (kind.name(), users.join(", "));
    format!("{kind} '{name}' is in use by the following {services}: {users}")
}

/// The same when it is known whether others are promoted.
pub fn last_manager(others_promoted: bool) -> ControlError {
    let text = if others_promoted {
        LOSS_OF_QUORUM
    } else {
        LAST_MANAGER
    };
    ControlError::new(Code::FailedPrecondition, text)
}
