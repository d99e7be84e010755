//! The host itself on the ingress network: its interface, its routes, and the exchange of notices there. Through them the host's processes reach
//! published ports, and tasks reach the host. Network managers and operators remove what they do not know, so all of it is put back.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use swarm_agent_net::{
    Changes, NetError,
    host_pair::{self, HostPair, HostPairIndexes},
};
use swarm_core::{
    datapath::{LocalInterface, Owner},
    dispatch::{self, Assignment, AssignmentKey, Assignments, Notice},
    model::Subnet,
};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};

use crate::worker::{HostServices, notifications};
use crate::network::datapath::DataPlaneError;

/// Shortest time between two checks. Every task that starts causes news of the kernel.
const PAUSE: Duration = Duration::from_millis(500);
/// Longest time between them. News about routes are not followed, because a router has thousands a second.
const PERIOD: Duration = Duration::from_secs(5);

/// The host's interface in a swarm without ingress network. No host gives itself one of these link-local addresses (RFC 3927, section 2.1).
const ALONE: LocalInterface = LocalInterface {
    owner: Owner::Host,
    network: None,
    address: Ipv4Addr::new(169, 254, 255, 2),
    subnet: Subnet {
        address: Ipv4Addr::new(169, 254, 255, 0),
        prefix_len: 30,
    },
    gateway: Ipv4Addr::new(169, 254, 255, 1),
    ifindex: 0,
    netns: 0,
};

/// Why the host itself is not connected to the ingress network.
#[derive(Debug, thiserror::Error)]
pub(super) enum HostPairError {
    /// Its interfaces could not be made.
    #[error(transparent)]
    Network(#[from] NetError),
    /// The data path did not take them.
    #[error(transparent)]
    Plane(#[from] DataPlaneError),
}

/// What the host has on the ingress network.
pub(super) struct Presence {
    pub(super) host: Arc<HostServices>,
    /// Without an index, which changes when the interface is made again.
    pub(super) interface: LocalInterface,
    pub(super) notice: watch::Receiver<Notice>,
    pub(super) received: mpsc::Sender<notifications::Received>,
}

impl Presence {
    /// Connects the host, and keeps it connected until the handle is dropped.
    pub(super) async fn start(self) -> Result<AbortOnDropHandle<()>, HostPairError> {
        let changes = Changes::open()?;
        let indexes = self.connect().await?;
        Ok(AbortOnDropHandle::new(tokio::spawn(
            self.keep(indexes, changes),
        )))
    }

    fn pair(&self) -> HostPair {
        HostPair {
            address: self.interface.address,
            prefix_len: self.interface.subnet.prefix_len,
            mtu: self.host.task_mtu,
        }
    }

    async fn connect(&self) -> Result<HostPairIndexes, HostPairError> {
        let indexes = host_pair::ensure(&self.host.netlink, self.pair()).await?;
        let interface = LocalInterface {
            ifindex: indexes.datapath,
            ..self.interface.clone()
        };
        self.host.plane.attach(Owner::Host, vec![interface]).await?;
        Ok(indexes)
    }

    async fn keep(self, mut indexes: HostPairIndexes, mut changes: Changes) {
        loop {
            tokio::select! {
                () = self.exchange_notices() => {}
                () = self.until_damaged(indexes, &mut changes) => {}
            }
            warn!(
                interface = host_pair::HOST_NAME,
                "somebody has changed an interface of the swarm, which is repaired"
            );
            indexes = self.reconnect().await;
        }
    }

    async fn reconnect(&self) -> HostPairIndexes {
        loop {
            match self.connect().await {
                Ok(indexes) => return indexes,
                Err(error) => warn!(%error, "processes of this host do not reach published ports"),
            }
            sleep(PERIOD).await;
        }
    }

    /// Never returns. Another process may have the port for a while.
    async fn exchange_notices(&self) {
        loop {
            notifications::exchange(self.interface.address, self.notice.clone(), &self.received)
                .await;
            sleep(Duration::from_mins(1)).await;
        }
    }

    /// Keeps the routes as long as the interface is intact.
    async fn until_damaged(&self, indexes: HostPairIndexes, changes: &mut Changes) {
        let (netlink, pair) = (&self.host.netlink, self.pair());
        let (gateway, node) = (self.interface.gateway, self.host.address);
        loop {
            if let Err(error) =
                host_pair::ensure_routes(netlink, pair, indexes.host, gateway, node).await
            {
                // The node's address is gone for the moment, or the interface.
                debug!(%error, "a route to the ingress network is missing");
            }
            sleep(PAUSE).await;
            let _due_or_changed = timeout(PERIOD, changes.next()).await;
            if matches!(
                host_pair::is_intact(netlink, pair, indexes).await,
                Ok(false)
            ) {
                return;
            }
        }
    }
}

/// The interface that the host needs. Without an ingress network it needs one only to meet its own tasks.
pub(super) fn wanted(assignments: &Assignments) -> Option<LocalInterface> {
    let has_tasks = dispatch::tasks(assignments).next().is_some();
    on_ingress_network(assignments).or_else(|| has_tasks.then_some(ALONE))
}

/// `None` without the network: a node keeps its address when that is removed.
fn on_ingress_network(assignments: &Assignments) -> Option<LocalInterface> {
    let Assignment::IngressAddress(attachment) = assignments.get(&AssignmentKey::IngressAddress)?
    else {
        return None;
    };
    let Assignment::Network(network) =
        assignments.get(&AssignmentKey::Network(attachment.network.clone()))?
    else {
        return None;
    };
    let allocation = network.allocation?;
    Some(LocalInterface {
        owner: Owner::Host,
        network: Some(attachment.network.clone()),
        address: attachment.address,
        subnet: allocation.subnet,
        gateway: allocation.gateway,
        ifindex: 0,
        netns: 0,
    })
}

/// Takes the host off the ingress network, whose subnet the operator may need for something else.
pub(super) async fn end(host: &HostServices) -> Result<(), HostPairError> {
    host.plane.detach(Owner::Host).await?;
    Ok(host_pair::remove(&host.netlink).await?)
}
