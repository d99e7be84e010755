//! A worker follows its host to another address, such as that of a new DHCP lease. A manager does
//! not: the others know it by its address, so only an operator can move it (`--advertise-addr`).

use std::{net::SocketAddr, sync::Arc, time::Duration};

use swarm_agent_net::{Netlink, NetlinkMonitor};
use swarm_model::types::Role;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tracing::info;

use crate::{
    cluster::node_key::NodeKey,
    host::{interfaces::is_foreign, route::source_towards},
    state::{KnownManager, NodeState},
};

/// How long the old address has to be gone: `netplan apply` takes it away for a moment.
const GONE_FOR: Duration = Duration::from_secs(3);
/// Time between two checks when the kernel reports nothing.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The address that a worker has instead of the one that it has announced. `None` if it still has
/// that one, or if an operator has chosen another address for packets between nodes.
pub(crate) async fn successor(
    netlink: &Netlink,
    key: &NodeKey,
    state: &NodeState,
    managers: &[KnownManager],
) -> Option<SocketAddr> {
    let old = state.advertise_addr;
    let is_worker = key.peer().is_ok_and(|peer| peer.role == Role::Worker);
    if !is_worker || state.behind_nat || state.data_path_addr != old.ip() {
        return None;
    }
    if !is_foreign(netlink, old.ip()).await.ok()? {
        return None;
    }
    let mut found = (managers.iter()).filter_map(|it| source_towards(&it.addr.to_string()));
    let ip = found.next().filter(|ip| *ip != old.ip())?;
    Some(SocketAddr::new(ip, old.port()))
}

/// Returns when the node has another address.
pub(crate) async fn moved(
    netlink: Netlink,
    key: Arc<NodeKey>,
    state: NodeState,
    managers: watch::Receiver<Vec<KnownManager>>,
) {
    let new_address = async || {
        let managers = managers.borrow().clone();
        successor(&netlink, &key, &state, &managers).await
    };
    let mut events = NetlinkEvents::default();
    loop {
        if new_address().await.is_some() {
            sleep(GONE_FOR).await;
            if let Some(to) = new_address().await {
                info!(from = %state.advertise_addr, %to, "this host has another address; the agent starts again");
                return;
            }
        }
        events.wait().await;
    }
}

/// What the kernel reports about interfaces and addresses, and a clock for when it reports nothing.
#[derive(Debug, Default)]
pub(crate) struct NetlinkEvents(Option<NetlinkMonitor>);

impl NetlinkEvents {
    /// Waits until something has changed, or for a while. The first call returns at once, so that
    /// nothing is missed before it.
    pub(crate) async fn wait(&mut self) {
        let is_open = match &mut self.0 {
            Some(changes) => timeout(POLL_INTERVAL, changes.next()).await.unwrap_or(true),
            None => false,
        };
        if !is_open {
            self.0 = NetlinkMonitor::open().ok();
            if self.0.is_none() {
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}
