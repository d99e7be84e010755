//! The host's own endpoint: the veth pair `swhost0` and `swhost1`, and its routes. Through it the
//! host's processes reach published ports, and containers reach the host. Network managers and
//! operators remove what they do not know, so all of it is repaired.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use swarm_agent_core::datapath::{LocalInterface, Owner, host_interface, link_local};
use swarm_agent_net::{
    Netlink, NetlinkMonitor,
    host_pair::{self, HostPair, HostPairIndexes},
    sysctl,
};
use swarm_model::types::MIN_IPV6_MTU;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, error, warn};

use super::{Network, NetworkError, datapath::DataPlane, load::Loaded};

/// Shortest time between two checks. Every container that starts causes netlink events.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// Longest time between them. Route events are not followed: a router has thousands a second.
const MAX_INTERVAL: Duration = Duration::from_secs(5);

/// What the endpoint should be.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Spec {
    /// Without an index, which changes when the interface is recreated.
    interface: LocalInterface,
    mtu: u32,
    /// The host's address on the underlay.
    node: IpAddr,
}

/// The endpoint. It is repaired until this is dropped.
#[derive(Debug)]
pub(super) struct HostEndpoint {
    spec: Spec,
    repair: AbortOnDropHandle<()>,
    address: watch::Sender<Option<Ipv4Addr>>,
}

impl HostEndpoint {
    /// Ends the repairs, which would otherwise put back what the caller changes next.
    pub(super) async fn stop(self) {
        self.repair.abort();
        drop(self.repair.await); // it ends only by cancellation
        self.address.send_replace(None);
    }
}

impl Network {
    /// Creates, changes or removes the host's endpoint, as assignments and containers need it.
    pub(super) async fn update_host_endpoint(&self, loaded: &mut Loaded) {
        // Until then the interface keeps the address that an earlier agent gave it.
        let Some(assignments) = &loaded.assignments else {
            return;
        };
        let has_containers = !self.endpoints.lock().is_empty() || self.gateway.is_present();
        let has_local_ipv6 = self.gateway.has_ipv6().await;
        let allows_ipv6 = sysctl::allows_ipv6() && loaded.mtu >= MIN_IPV6_MTU;
        let wanted =
            host_interface(assignments, has_containers, has_local_ipv6).map(|interface| Spec {
                interface: LocalInterface {
                    ipv6: interface.ipv6.filter(|_| allows_ipv6),
                    ..interface
                },
                mtu: loaded.mtu,
                node: loaded.address,
            });
        if wanted.as_ref() == loaded.host_endpoint.as_ref().map(|present| &present.spec) {
            return;
        }
        if let Some(present) = loaded.host_endpoint.take() {
            present.stop().await;
        }
        match self.replace_host_endpoint(wanted).await {
            Ok(endpoint) => loaded.host_endpoint = endpoint,
            Err(error) => error!(%error, "{UNREACHABLE}"),
        }
    }

    async fn replace_host_endpoint(
        &self,
        spec: Option<Spec>,
    ) -> Result<Option<HostEndpoint>, NetworkError> {
        let Some(spec) = spec else {
            // The operator may need the subnet of a removed ingress network for something else.
            self.plane.detach(Owner::Host).await?;
            host_pair::remove(&self.netlink).await?;
            return Ok(None);
        };
        let keeper = Keeper {
            spec: spec.clone(),
            netlink: self.netlink.clone(),
            plane: self.plane.clone(),
            address: self.host_address.clone(),
        };
        let changes = NetlinkMonitor::open()?;
        let indexes = keeper.connect().await?;
        Ok(Some(HostEndpoint {
            spec,
            repair: AbortOnDropHandle::new(swarm_loops::spawn(
                "host-endpoint",
                keeper.run(indexes, changes),
            )),
            address: self.host_address.clone(),
        }))
    }
}

const UNREACHABLE: &str =
    "cannot set up the host's veth pair; its processes do not reach published ports";

/// Creates and repairs the endpoint.
struct Keeper {
    spec: Spec,
    netlink: Netlink,
    plane: DataPlane,
    address: watch::Sender<Option<Ipv4Addr>>,
}

impl Keeper {
    fn pair(&self) -> HostPair {
        HostPair {
            address: self.spec.interface.address,
            prefix_len: self.spec.interface.subnet.prefix_len,
            ipv6: (self.spec.interface.ipv6).map(|it| {
                [
                    (it.address, it.subnet.prefix_len),
                    link_local(self.spec.interface.address),
                ]
            }),
            mtu: self.spec.mtu,
        }
    }

    async fn connect(&self) -> Result<HostPairIndexes, NetworkError> {
        let indexes = host_pair::ensure(&self.netlink, self.pair()).await?;
        let interface = LocalInterface {
            ifindex: indexes.datapath,
            ..self.spec.interface.clone()
        };
        self.plane.attach(Owner::Host, vec![interface]).await?;
        self.address.send_replace(Some(self.pair().address));
        Ok(indexes)
    }

    async fn run(self, mut indexes: HostPairIndexes, mut changes: NetlinkMonitor) {
        loop {
            self.until_damaged(indexes, &mut changes).await;
            warn!(
                interface = host_pair::HOST_NAME,
                "another process has changed the interface; repairing it"
            );
            indexes = self.reconnect().await;
        }
    }

    async fn reconnect(&self) -> HostPairIndexes {
        loop {
            match self.connect().await {
                Ok(indexes) => return indexes,
                Err(error) => warn!(finding = "retry", %error, "{UNREACHABLE}"),
            }
            sleep(MAX_INTERVAL).await;
        }
    }

    /// Keeps the routes as long as the interface is intact.
    async fn until_damaged(&self, indexes: HostPairIndexes, changes: &mut NetlinkMonitor) {
        let (netlink, pair) = (&self.netlink, self.pair());
        let Spec {
            interface, node, ..
        } = &self.spec;
        let gateway = match node {
            IpAddr::V4(_) => Some(interface.gateway.into()),
            IpAddr::V6(_) => interface.ipv6.map(|it| it.gateway.into()),
        };
        loop {
            if let Err(error) =
                host_pair::ensure_routes(netlink, pair, indexes.host, gateway, *node).await
            {
                // The node's address is gone for the moment, or the interface.
                debug!(%error, "cannot add a route to the ingress network");
            }
            sleep(MIN_INTERVAL).await;
            let _due_or_changed = timeout(MAX_INTERVAL, changes.next()).await;
            if matches!(
                host_pair::is_intact(netlink, pair, indexes).await,
                Ok(false)
            ) {
                return;
            }
        }
    }
}
