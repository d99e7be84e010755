//! The requests that add a network to a standalone container, and take one from it.

use swarm_derive::docker;

use crate::container::create::EndpointSettings;

/// The request of `/networks/{id}/connect`.
#[docker]
pub struct NetworkConnect {
    /// The container's name or identifier.
    pub container: String,
    /// Its address and aliases on the network.
    #[omitempty]
    pub endpoint_config: Option<EndpointSettings>,
}

/// The request of `/networks/{id}/disconnect`.
#[docker]
pub struct NetworkDisconnect {
    /// The container's name or identifier.
    pub container: String,
    /// Docker needs it for a network that is gone. Here that always works.
    pub force: bool,
}
