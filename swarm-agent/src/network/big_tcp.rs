//! Lets tasks send TCP in longer pieces while the kernel, not the network card, cuts them into frames. The programs then handle a third of the
//! packets, and the receiver sends fewer acknowledgements.

use std::net::IpAddr;

use swarm_agent_datapath::longest_send;
use swarm_agent_net::{Changes, NetError, Netlink, Sandboxes};
use tracing::{debug, info, warn};

/// Follows the interface for packets between nodes, whose offloads an operator may change at any time.
pub(crate) async fn follow(netlink: Netlink, sandboxes: Sandboxes, own: IpAddr) {
    let mut changes = match Changes::open() {
        Ok(changes) => changes,
        Err(error) => return warn!(%error, "tasks send pieces of the usual length"),
    };
    loop {
        if let Err(error) = adapt(&netlink, &sandboxes, own).await {
            // The interface or a task is going away, and that is another change.
            debug!(%error, "the length of tasks' sends is not adapted yet");
        }
        if !changes.next().await {
            return;
        }
    }
}

async fn adapt(netlink: &Netlink, sandboxes: &Sandboxes, own: IpAddr) -> Result<(), NetError> {
    let underlay = netlink.underlay(own).await?;
    let bytes = longest_send(&underlay.name);
    if sandboxes.limit_sends(bytes).await? {
        info!(bytes, interface = underlay.name, "longest send of a task");
    }
    Ok(())
}
