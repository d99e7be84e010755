//! Keeps the data plane up to date with the host's interfaces, addresses and IPsec policies. They
//! change while the agent runs: an address moves to another host, an interface is recreated, a VPN
//! comes up.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use swarm_agent_core::datapath::HostNetwork;
use swarm_agent_datapath::enable_fib_lookup;
use swarm_agent_net::host_pair::source_for;
use swarm_agent_net::{NetError, Netlink, NetlinkMonitor};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::datapath::{DataPlane, DataPlaneError};
use crate::host::{firewall, rules};

/// Delay before the next attempt when something has failed and nothing changes meanwhile.
const RETRY: Duration = Duration::from_secs(1);

/// The longest time between two readings. No event reports a change of the firewall, or of what is
/// only warned of.
const REREAD: Duration = Duration::from_secs(30);
/// The same while the default route is missing.
const RECHECK: Duration = Duration::from_secs(5);
/// An address that only a default route covers (RFC 7600). Nothing is sent there.
const DUMMY_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);

/// Passes every change on to the data plane until that is unloaded.
pub(crate) async fn follow(netlink: Netlink, plane: DataPlane, own: IpAddr, advertised: IpAddr) {
    let mut watcher = Watcher::new(plane, advertised);
    loop {
        match NetlinkMonitor::with_rules() {
            Ok(changes) => {
                if watcher.follow(&netlink, own, changes).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                warn!(finding = "retry", %error, "cannot subscribe to netlink events; changes of the host's interfaces are missed");
            }
        }
        sleep(RETRY).await;
    }
}

/// Remembers what the data plane has.
struct Watcher {
    plane: DataPlane,
    known: Option<HostNetwork>,
    firewall: firewall::Reader,
    /// The address at which other hosts reach this one. Behind a NAT it is none of the host's own.
    advertised: IpAddr,
    was_ours: bool,
    had_default_route: bool,
}

impl Watcher {
    fn new(plane: DataPlane, advertised: IpAddr) -> Self {
        Self {
            plane,
            known: None,
            firewall: firewall::Reader::default(),
            advertised,
            was_ours: false,
            had_default_route: false,
        }
    }

    /// Returns when the netlink subscription ends, with an error when there is no data plane any
    /// more.
    async fn follow(
        &mut self,
        netlink: &Netlink,
        own: IpAddr,
        mut changes: NetlinkMonitor,
    ) -> Result<(), DataPlaneError> {
        loop {
            enable_fib_lookup();
            let updated = match self.read(netlink, own).await {
                Ok(network) => self.update(network).await,
                Err(error) => Err(DataPlaneError::Kernel(error.to_string())),
            };
            let pause = if self.has_lost_default_route() {
                RECHECK
            } else {
                REREAD
            };
            let is_open = match updated {
                Ok(()) => timeout(pause, changes.next()).await.unwrap_or(true),
                Err(DataPlaneError::Down) => return Err(DataPlaneError::Down),
                Err(error) => {
                    warn!(finding = "retry", %error, "cannot update the data plane with the host's interfaces; retrying");
                    timeout(RETRY, changes.next()).await.unwrap_or(true)
                }
            };
            if !is_open {
                return Ok(());
            }
        }
    }

    async fn read(&mut self, netlink: &Netlink, own: IpAddr) -> Result<HostNetwork, NetError> {
        Ok(HostNetwork {
            firewall: self.firewall.read(netlink).await?,
            ..rules::read(netlink, own).await?
        })
    }

    async fn update(&mut self, network: HostNetwork) -> Result<(), DataPlaneError> {
        if self.known.as_ref() == Some(&network) {
            return Ok(());
        }
        self.plane.set_network(network.clone()).await?;
        info!(
            addresses = network.addresses.len(),
            interfaces = network.nics.len(),
            "network of this host"
        );
        let lost = self.is_lost(&network).then_some(self.advertised);
        self.plane
            .findings()
            .update(|found| found.lost_address = lost);
        if lost.is_some() {
            warn!(
                address = %self.advertised,
                "the advertised address is no longer on this host; start the agent with --advertise-addr"
            );
        }
        self.known = Some(network);
        Ok(())
    }

    /// Warns if so. A host that has never had such a route needs none.
    fn has_lost_default_route(&mut self) -> bool {
        let has_route = source_for(DUMMY_ADDRESS.into()).is_ok();
        self.had_default_route |= has_route;
        let is_lost = self.had_default_route && !has_route;
        if is_lost {
            warn!(
                finding = "retry",
                "the host has lost its default route, so clients and servers in other networks are cut off; restore it, or restart the agent if that is meant"
            );
        }
        is_lost
    }

    /// Whether the advertised address was one of the host's own before and no longer is.
    fn is_lost(&mut self, network: &HostNetwork) -> bool {
        let mut addresses = network.addresses.iter();
        let is_ours = addresses.any(|(ip, _)| *ip == self.advertised);
        self.was_ours |= is_ours;
        self.was_ours && !is_ours
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(addresses: &[&str]) -> HostNetwork {
        let all = addresses.iter().map(|ip| (ip.parse().unwrap(), 2));
        HostNetwork {
            addresses: all.collect(),
            ..HostNetwork::default()
        }
    }

    fn watcher(plane: DataPlane) -> Watcher {
        Watcher::new(plane, "10.0.0.1".parse().unwrap())
    }

    #[tokio::test]
    async fn what_the_kernel_refused_is_sent_again() {
        let refusal = DataPlaneError::Kernel("no memory".to_owned());
        let plane = DataPlane::scripted([Err(refusal), Ok(())]);
        let mut watcher = watcher(plane);
        let here = host(&["10.0.0.1"]);
        let refused = watcher.update(here.clone()).await;
        assert!(
            matches!(refused, Err(DataPlaneError::Kernel(_))),
            "{refused:?}"
        );
        watcher.update(here.clone()).await.unwrap();
        watcher.update(here).await.unwrap(); // unchanged: nothing is sent
        let down = watcher.update(host(&["10.0.0.2"])).await;
        assert!(matches!(down, Err(DataPlaneError::Down)), "{down:?}");
    }

    #[tokio::test]
    async fn following_goes_on_after_a_refusal_and_ends_with_the_data_plane() {
        let refusal = DataPlaneError::Kernel("no memory".to_owned());
        let plane = DataPlane::scripted([Err(refusal), Err(DataPlaneError::Down), Ok(())]);
        let advertised: IpAddr = "10.0.0.1".parse().unwrap();
        let netlink = Netlink::open().unwrap();
        let follow = follow(netlink, plane.clone(), advertised, advertised);
        let ended = timeout(RETRY * 10, follow).await;
        assert!(ended.is_ok(), "it still follows a data plane that is gone");
        let next = plane.set_network(HostNetwork::default()).await;
        assert!(next.is_ok(), "it asked another number of times than twice");
    }

    #[tokio::test]
    async fn an_advertised_address_is_lost_only_if_the_host_had_it() {
        let mut watcher = watcher(DataPlane::scripted([]));
        for (network, lost) in [
            (host(&["192.168.0.1"]), false),
            (host(&["192.168.0.1", "10.0.0.1"]), false),
            (host(&["192.168.0.1"]), true),
            (host(&[]), true),
            (host(&["10.0.0.1"]), false),
        ] {
            assert_eq!(watcher.is_lost(&network), lost, "{network:?}");
        }
    }
}
