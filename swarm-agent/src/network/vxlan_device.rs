//! Keeps the node's own VXLAN interface, with which the kernel merges what other nodes send (`swarm_agent_net::tunnel`).

use swarm_agent_net::{Netlink, tunnel};
use tracing::{info, warn};

use crate::network::datapath::DataPlane;

/// Creates the interface and returns its index. Without it the node works, but long transfers take more processor time.
pub(crate) async fn create(netlink: &Netlink, port: u16) -> Option<u32> {
    let made = tunnel::ensure(netlink, port).await;
    made.inspect_err(|error| {
        warn!(%error, "long transfers between nodes are slower, and tunnels of tasks do not work");
    })
    .ok()
}

/// Activates the interface while all other nodes can cope with it. Nodes of an earlier release cannot.
pub(crate) async fn follow(netlink: Netlink, plane: DataPlane, ifindex: u32) {
    if let Err(error) = plane.bar(ifindex).await {
        // Whoever can send to the port through the loopback interface could speak for any address.
        warn!(%error, "the tunnel's interface stays inactive");
        return;
    }
    let mut merging = plane.merging();
    drop(plane);
    loop {
        let wanted = *merging.borrow_and_update();
        if let Some(active) = wanted {
            match tunnel::set_active(&netlink, active).await {
                Ok(()) => info!(active, "the kernel merges what other nodes send"),
                Err(error) => warn!(%error, "the tunnel's interface does not change"),
            }
        }
        if merging.changed().await.is_err() {
            return;
        }
    }
}
