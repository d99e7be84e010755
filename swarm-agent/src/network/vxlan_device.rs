//! The node's VXLAN device, with which the kernel applies GRO to the packets of other nodes.

use swarm_agent_net::{Netlink, vxlan};
use tracing::warn;

use crate::network::datapath::DataPlane;

/// Creates the interface and returns its index. Without it the node works, but bulk transfers take
/// more CPU time.
pub(crate) async fn create(netlink: &Netlink, port: u16) -> Option<u32> {
    let made = vxlan::ensure(netlink, port).await;
    made.inspect_err(|error| {
        warn!(finding = "restart", %error, "cannot create the VXLAN device; bulk transfers between nodes are slower, and tunnels of tasks do not work");
    })
    .ok()
}

/// Attaches the program to the interface, and then sets it up.
pub(crate) async fn activate(netlink: Netlink, plane: DataPlane, ifindex: u32) {
    if let Err(error) = plane.guard_tunnel(ifindex).await {
        // Whoever can send to the port through the loopback interface could spoof any address.
        warn!(finding = "restart", %error, "cannot attach the program to the VXLAN device; it stays down");
        return;
    }

    if let Err(error) = vxlan::activate(&netlink).await {
        warn!(finding = "restart", %error, "cannot set the VXLAN device up; bulk transfers between nodes are slower");
    }
}
