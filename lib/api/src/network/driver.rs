//! The driver and the scope that a new network gets.

use swarm_model::types::{NetworkDriver, Scopes};

use super::NetworkCreate;
use crate::HttpError;

impl NetworkCreate {
    /// Whether the network is one of this node alone.
    pub fn is_local(&self) -> bool {
        match self.driver().scopes() {
            Scopes::Swarm => false,
            Scopes::Both => !self.has_swarm_scope(),
            Scopes::Local => true,
        }
    }

    /// The name of the config-only network that it takes its settings from, or empty.
    pub fn config_name(&self) -> &str {
        self.config_from.as_ref().map_or("", |it| &it.network)
    }

    /// Follows a plugin whose scope is global: on a node of a swarm, the network is the swarm's.
    pub fn take_global_scope(&mut self, is_in_swarm: bool) -> Result<(), HttpError> {
        if self.scope == "local" {
            let text = format!(
                "cannot downgrade network scope for {} networks",
                self.driver
            );
            return Err(HttpError::new(403, text));
        }
        if is_in_swarm {
            "swarm".clone_into(&mut self.scope);
        }
        Ok(())
    }

    /// The driver that the network gets.
    pub fn driver(&self) -> NetworkDriver {
        match self.driver.as_str() {
            _ if self.config_only => NetworkDriver::Null,
            "" => NetworkDriver::Bridge,
            given => given.into(),
        }
    }

    fn has_swarm_scope(&self) -> bool {
        matches!(self.scope.as_str(), "swarm" | "global")
    }

    pub(super) fn check_config_only(&self) -> Result<(), HttpError> {
        let text = if !self.config_only {
            return Ok(());
        } else if !self.config_name().is_empty() {
            "a configuration network cannot depend on another configuration network"
        } else if self.ingress || self.internal || self.attachable || self.has_swarm_scope() {
            "configuration network can only contain network specific fields. Network operator fields like [ ingress | internal | attachable | scope ] are not supported."
        } else {
            return Ok(());
        };
        Err(HttpError::new(403, text))
    }

    pub(super) fn check_scope(&self) -> Result<(), HttpError> {
        let (status, text) = match (self.is_local(), self.scope.as_str()) {
            (false, "local") => (403, "cannot downgrade network scope for overlay networks"),
            (true, "swarm" | "global") => (
                501,
                "Scope \"swarm\" is not supported with the driver bridge: use the driver overlay",
            ),
            (true, _) if self.ingress => (403, "Ingress network can only be global scope network"),
            (_, _) => return Ok(()),
        };
        Err(HttpError::new(status, text))
    }
}

/// Docker takes every other name for that of a plugin.
pub(super) fn check_name(name: &str) -> Result<(), HttpError> {
    let (status, text) = match NetworkDriver::from(name) {
        NetworkDriver::Host | NetworkDriver::Null => (
            403,
            format!("only one instance of \"{name}\" network is allowed"),
        ),
        NetworkDriver::Plugin(_) if name == "none" => {
            let known = "bridge, ipvlan, macvlan and overlay";
            (
                501,
                format!("Driver \"none\" is not supported: there are {known}"),
            )
        }
        NetworkDriver::Bridge
        | NetworkDriver::Ipvlan
        | NetworkDriver::Macvlan
        | NetworkDriver::Overlay
        | NetworkDriver::Plugin(_)
        | NetworkDriver::Unnamed => return Ok(()),
    };
    Err(HttpError::new(status, text))
}
