//! The host as the gateway of its local networks: the veth pair `swlocal0` and `swlocal1`. It exists
//! from the first standalone container until the programs are unloaded, and is repaired meanwhile.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use parking_lot::Mutex;
use swarm_agent_core::datapath::{
    LocalInterface, Owner, link_local, standalone::gateway_interfaces,
};
use swarm_agent_net::{
    NetError, Netlink,
    host_pair::{self, GATEWAY_DATAPATH_NAME, GATEWAY_NAME, HostPairIndexes},
    sysctl,
};
use swarm_model::{local_networks::LocalNetwork, types::Subnet};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::{NetworkError, datapath::DataPlane};

/// Time between two checks of the pair, and of the host's other subnets.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The pair, whether or not it exists.
#[derive(Debug)]
pub(super) struct Gateway {
    keeper: Arc<Keeper>,
    repair: Mutex<Option<AbortOnDropHandle<()>>>,
}

#[derive(Debug)]
struct Keeper {
    netlink: Netlink,
    plane: DataPlane,
    state: tokio::sync::Mutex<State>,
}

#[derive(Debug)]
struct State {
    networks: Vec<LocalNetwork>,
    /// The pair with its addresses, as the data plane knows it.
    present: Option<(HostPairIndexes, Vec<(IpAddr, u8)>)>,
}

impl Gateway {
    pub(super) fn new(netlink: Netlink, plane: DataPlane) -> Self {
        let state = State {
            networks: vec![LocalNetwork::DEFAULT],
            present: None,
        };
        Self {
            keeper: Arc::new(Keeper {
                netlink,
                plane,
                state: state.into(),
            }),
            repair: Mutex::default(),
        }
    }

    /// Whether there has been a standalone container since the programs were loaded.
    pub(super) fn is_present(&self) -> bool {
        self.repair.lock().is_some()
    }

    /// Whether one of the local networks has IPv6.
    pub(super) async fn has_ipv6(&self) -> bool {
        let state = self.keeper.state.lock().await;
        state.networks.iter().any(|it| it.ipv6.is_some())
    }

    /// Whether the host has the pair, which an earlier agent may have left.
    pub(super) async fn exists(&self) -> Result<bool, NetError> {
        let link = self.keeper.netlink.link_by_name(GATEWAY_NAME).await?;
        Ok(link.is_some())
    }

    /// Creates the pair, unless that was done.
    pub(super) async fn ensure(&self) -> Result<(), NetworkError> {
        let mut state = self.keeper.state.lock().await;
        if !self.is_present() {
            self.keeper.update(&mut state).await?;
            let repair = swarm_loops::spawn("gateway", Arc::clone(&self.keeper).repair());
            *self.repair.lock() = Some(AbortOnDropHandle::new(repair));
        }
        Ok(())
    }

    /// Makes the host the gateway of these networks. What fails is repaired later.
    pub(super) async fn set_networks(&self, networks: Vec<LocalNetwork>) {
        let mut state = self.keeper.state.lock().await;
        state.networks = networks;
        if self.is_present() {
            self.keeper.update_or_warn(&mut state).await;
        }
    }

    /// Removes the pair, also that of an earlier agent.
    pub(super) async fn remove(&self) -> Result<(), NetError> {
        let mut state = self.keeper.state.lock().await;
        *self.repair.lock() = None;
        state.present = None;
        let netlink = &self.keeper.netlink;
        netlink.delete_link(GATEWAY_DATAPATH_NAME).await
    }
}

impl Keeper {
    async fn repair(self: Arc<Self>) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let mut state = self.state.lock().await;
            if state.present.is_some() {
                self.update_or_warn(&mut state).await;
            }
        }
    }

    async fn update_or_warn(&self, state: &mut State) {
        if let Err(error) = self.update(state).await {
            warn!(finding = "event", %error, "cannot set up {GATEWAY_NAME}; the host and its standalone containers may not reach each other");
        }
    }

    async fn update(&self, state: &mut State) -> Result<(), NetworkError> {
        let foreign = foreign_subnets(&self.netlink).await?;
        let mut networks = state.networks.clone();
        if !sysctl::allows_ipv6() {
            for network in &mut networks {
                network.ipv6 = None;
            }
        }
        let mut interfaces = gateway_interfaces(&networks, &foreign);
        let of =
            |own: &LocalInterface| own.addresses().zip(own.subnets().map(|it| it.prefix_len()));
        let mut addresses: Vec<_> = interfaces.iter().flat_map(of).collect();
        let first = interfaces.first().filter(|it| it.ipv6.is_some());
        addresses.extend(
            first
                .map(|it| link_local(it.address))
                .map(|(it, bits)| (it.into(), bits)),
        );
        if let Some((indexes, present)) = &state.present
            && *present == addresses
            && host_pair::is_gateway_intact(&self.netlink, &addresses, *indexes).await?
        {
            return Ok(());
        }
        let indexes = host_pair::ensure_gateway(&self.netlink, &addresses).await?;
        for interface in &mut interfaces {
            interface.ifindex = indexes.datapath;
        }
        self.plane.attach(Owner::Gateway, interfaces).await?;
        state.present = Some((indexes, addresses));
        Ok(())
    }
}

/// The subnets of the host's other interfaces.
pub(super) async fn foreign_subnets(netlink: &Netlink) -> Result<Vec<IpNet>, NetError> {
    let own = netlink.link_by_name(GATEWAY_NAME).await?.map(|it| it.index);
    let others = netlink.addresses().await?.into_iter();
    let others = others.filter(|found| Some(found.ifindex) != own);
    let subnets = others.filter_map(|it| IpNet::new(it.address, it.prefix_len).ok());
    Ok(subnets.map(|it| it.trunc()).collect())
}

/// The subnet around an address.
pub(super) fn subnet(address: Ipv4Addr, prefix_len: u8) -> Subnet {
    let around = Subnet {
        address,
        prefix_len,
    };
    Subnet {
        address: around.host(0),
        ..around
    }
}
