//! The messages of the control calls whose fields differ from those of their core types.

use swarm_model::{
    ca::SigningRoot,
    requests::{ClusterChange, ServiceSelection, TaskScope, TokenRotation},
};

use super::{ConvertError, Wire, read, required};
use crate::wire;

/// The message of a row of [`swarm_model::requests::calls`], with the row's arguments as its
/// variables. The client uses it as an expression, and the manager as a pattern.
#[macro_export]
macro_rules! control_message {
    ($message:ident { $($fields:tt)* }) => {
        $crate::wire::$message { $($fields)* }
    };
    ($message:ident($argument:ident)) => {
        $argument
    };
}

impl Wire for () {
    type Message = wire::Empty;

    fn to_wire(&self) -> wire::Empty {
        wire::Empty {}
    }

    fn from_wire(_: wire::Empty) -> Result<Self, ConvertError> {
        Ok(())
    }
}

impl Wire for ClusterChange {
    type Message = wire::UpdateClusterRequest;

    fn to_wire(&self) -> Self::Message {
        let root = self.root.clone().unwrap_or_default();
        wire::UpdateClusterRequest {
            version: self.version.to_wire(),
            spec: Some(self.spec.to_wire()),
            rotate_worker_token: self.rotation.worker,
            rotate_manager_token: self.rotation.manager,
            rotate_manager_unlock_key: self.rotation.unlock_key,
            signing_ca_cert: root.cert_pem,
            signing_ca_key: root.key_pem,
        }
    }

    fn from_wire(message: Self::Message) -> Result<Self, ConvertError> {
        let root = SigningRoot {
            cert_pem: message.signing_ca_cert,
            key_pem: message.signing_ca_key,
        };
        Ok(Self {
            version: read("version", message.version)?,
            spec: required(message.spec, "spec")?,
            rotation: TokenRotation {
                worker: message.rotate_worker_token,
                manager: message.rotate_manager_token,
                unlock_key: message.rotate_manager_unlock_key,
            },
            root: (root != SigningRoot::default()).then_some(root),
        })
    }
}

impl Wire for ServiceSelection {
    type Message = wire::ListServicesRequest;

    fn to_wire(&self) -> Self::Message {
        let Self { ids, names, labels } = self.clone();
        wire::ListServicesRequest { ids, names, labels }
    }

    fn from_wire(message: Self::Message) -> Result<Self, ConvertError> {
        let wire::ListServicesRequest { ids, names, labels } = message;
        Ok(Self { ids, names, labels })
    }
}

impl Wire for TaskScope {
    type Message = wire::ListTasksRequest;

    fn to_wire(&self) -> Self::Message {
        let mut message = wire::ListTasksRequest::default();
        match self {
            Self::All => {}
            Self::Service(service) => message.service = service.to_wire(),
            Self::Node(node) => message.node = node.to_wire(),
        }
        message
    }

    fn from_wire(message: Self::Message) -> Result<Self, ConvertError> {
        if !message.service.is_empty() {
            read("service", message.service).map(Self::Service)
        } else if !message.node.is_empty() {
            read("node", message.node).map(Self::Node)
        } else {
            Ok(Self::All)
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::types::{ClusterSpec, Version};

    use super::*;

    #[test]
    fn a_change_of_the_cluster_keeps_each_rotation_and_its_root() {
        let root = SigningRoot {
            cert_pem: "certificate".to_owned(),
            key_pem: "key".to_owned(),
        };
        for (worker, manager, unlock_key, root) in [
            (true, false, false, None),
            (false, true, false, None),
            (false, false, true, Some(root)),
        ] {
            let change = ClusterChange {
                version: Version(7),
                spec: ClusterSpec::default(),
                rotation: TokenRotation {
                    worker,
                    manager,
                    unlock_key,
                },
                root,
            };
            assert_eq!(ClusterChange::from_wire(change.to_wire()), Ok(change));
        }
    }

    #[test]
    fn each_scope_of_tasks_is_received_as_it_was_sent() {
        let id = "a".repeat(25);
        for scope in [
            TaskScope::All,
            TaskScope::Service(id.parse().unwrap()),
            TaskScope::Node(id.parse().unwrap()),
        ] {
            assert_eq!(TaskScope::from_wire(scope.to_wire()), Ok(scope));
        }
    }
}
