//! Notices another machine that claims the node's own IPv4 address by ARP (RFC 5227, section 2.4).
//! The agent only reports it. For IPv6, the kernel of the later machine refuses the address.

use std::{io, net::IpAddr, time::Duration};

use swarm_agent_net::{
    Mac, Netlink,
    neighbours::{NeighbourSocket, OnLink},
};
use swarm_model::types::{Condition, ConditionKind};
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::datapath::DataPlane;

/// The pause before the address's interface is looked for again.
const RETRY: Duration = Duration::from_secs(30);
/// A conflict ends when so many probes in a row have had no reply within the interval.
const PROBES: u32 = 3;
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn follow(netlink: Netlink, plane: DataPlane, own: IpAddr) {
    loop {
        if let Err(error) = watch(&netlink, &plane, own).await {
            debug!(%error, "cannot watch for conflicts of the node's address; retrying");
        }
        drop(plane.set_conflict(None).await);
        sleep(RETRY).await;
    }
}

/// Returns when the address has no interface with ARP.
async fn watch(netlink: &Netlink, plane: &DataPlane, own: IpAddr) -> io::Result<()> {
    let report = async |conflict| plane.set_conflict(conflict).await.map_err(io::Error::other);
    let Some(nic) = OnLink::find(own, |_| true).await? else {
        return Ok(());
    };

    let socket = NeighbourSocket::open(nic, own)?;
    loop {
        let mac = rival(netlink, &socket).await?;
        let text = format!(
            "another machine, with the MAC address {mac}, claims its address {own}: give that machine another one"
        );
        report(Some(Condition::new(ConditionKind::AddressConflict, text))).await?;

        let mut unanswered = 0;
        while unanswered < PROBES {
            socket.probe()?;
            if let Ok(found) = timeout(PROBE_INTERVAL, rival(netlink, &socket)).await {
                found?;
                unanswered = 0;
                sleep(PROBE_INTERVAL).await;
            } else {
                unanswered += 1;
            }
        }
        report(None).await?;
    }
}

/// Waits for a claim by a MAC address that is not this host's. Linux replies through any of its NICs.
async fn rival(netlink: &Netlink, socket: &NeighbourSocket) -> io::Result<Mac> {
    loop {
        let mac = socket.rival().await?.mac;
        let links = netlink.links().await.map_err(io::Error::other)?;
        if links.iter().all(|link| link.mac != Some(mac)) {
            return Ok(mac);
        }
    }
}
