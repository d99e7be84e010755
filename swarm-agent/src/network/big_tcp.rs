//! BIG TCP: raises the tasks' GSO size while the kernel, not the NIC, does the segmentation. The
//! programs then handle a third of the packets, and the receiver sends fewer acknowledgements.

use std::net::IpAddr;

use swarm_agent_datapath::gso_max_size;
use swarm_agent_net::{NetError, Netlink, NetlinkMonitor, Sandboxes};
use tracing::{debug, info, warn};

/// Follows the interface for packets between nodes, whose offloads an operator may change at any
/// time.
pub(crate) async fn follow(netlink: Netlink, sandboxes: Sandboxes, own: IpAddr) {
    let mut changes = match NetlinkMonitor::open() {
        Ok(changes) => changes,
        Err(error) => {
            return warn!(%error, "cannot subscribe to netlink events; tasks keep the default GSO size");
        }
    };
    loop {
        if let Err(error) = adapt(&netlink, &sandboxes, own).await {
            // The interface or a task is going away, and that is another change.
            debug!(%error, "cannot set the tasks' GSO size yet");
        }
        if !changes.next().await {
            return;
        }
    }
}

async fn adapt(netlink: &Netlink, sandboxes: &Sandboxes, own: IpAddr) -> Result<(), NetError> {
    let underlay = netlink.underlay(own).await?;
    let bytes = gso_max_size(&underlay.name);
    if sandboxes.set_gso_max_size(bytes).await? {
        info!(bytes, interface = underlay.name, "GSO size of tasks");
    }
    Ok(())
}
