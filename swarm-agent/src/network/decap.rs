//! Creates and repairs the interfaces through which coalesced replies of the routing mesh are
//! decapsulated.

use std::{path::PathBuf, time::Duration};

use swarm_agent_net::{
    NetError, Netlink, NetnsDir,
    decap::{DEVICE_NAME, DecapLinks, NAMESPACE},
};
use tokio::time::sleep;
use tracing::warn;

use super::{NetworkError, datapath::DataPlane};

/// The time between two checks of the interfaces.
const INTERVAL: Duration = Duration::from_secs(2);

/// The interfaces, and where their namespace is.
pub(super) struct Decapsulator {
    netlink: Netlink,
    directory: NetnsDir,
    pub(super) links: DecapLinks,
}

impl Decapsulator {
    /// Creates the namespace and its interfaces, or adopts those of an earlier agent.
    pub(super) async fn create(
        netlink: Netlink,
        directory: PathBuf,
        mut links: DecapLinks,
    ) -> Result<Self, NetError> {
        let directory = NetnsDir::open(directory)?;
        links
            .ensure(&netlink, &directory.ensure(NAMESPACE)?)
            .await?;
        Ok(Self {
            netlink,
            directory,
            links,
        })
    }

    /// Keeps the interfaces up, under the indexes that the programs know.
    pub(super) async fn keep(mut self, plane: DataPlane) {
        let mut activated = self.activate(&plane).await;
        loop {
            if let Err(error) = &activated {
                warn!(finding = "retry", %error, "cannot set up {DEVICE_NAME}; downloads through the routing mesh stall");
            }
            sleep(INTERVAL).await;
            if activated.is_err() || matches!(self.links.is_intact(&self.netlink).await, Ok(false))
            {
                activated = self.repair(&plane).await;
            }
        }
    }

    async fn repair(&mut self, plane: &DataPlane) -> Result<(), NetworkError> {
        let namespace = self.directory.ensure(NAMESPACE)?;
        self.links.ensure(&self.netlink, &namespace).await?;
        self.activate(plane).await
    }

    /// Without its program the device would give the host's stack packets from any address.
    async fn activate(&self, plane: &DataPlane) -> Result<(), NetworkError> {
        plane.guard_tunnel(self.links.device).await?;
        Ok(self.netlink.set_up(DEVICE_NAME).await?)
    }
}
