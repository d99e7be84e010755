//! Loads the programs with this host's configuration, and removes everything again.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use swarm_abi::{Addr, config::Config};
use swarm_agent_core::datapath::{HostNetwork, LocalFacts, container_mtu};
use swarm_agent_datapath::{AttachMode, DataPath, DataPathConfig};
use swarm_agent_net::{
    NetError, NetnsDir,
    decap::{self, DecapLinks},
    host_pair,
    netlink::addr::Underlay,
    netns::current_cookie,
    vxlan,
};
use swarm_model::assignments::Assignments;
use tokio::task::JoinSet;
use tracing::warn;

use super::{
    Network, NetworkError, address_conflicts, big_tcp, decap::Decapsulator,
    host_endpoint::HostEndpoint, nics, vxlan_device,
};
use crate::{
    host::{interfaces, rules},
    state::NodeState,
};

/// The name of [`DataPathConfig::lro_record`] in the run directory.
const LRO_RECORD: &str = "lro";

/// What exists while the programs are loaded.
#[derive(Debug)]
pub(super) struct Loaded {
    /// The host's address on the underlay.
    pub(super) address: IpAddr,
    /// The MTU of containers.
    pub(super) mtu: u32,
    pub(super) is_in_swarm: bool,
    /// Empty outside a swarm. `None` until the node has got its first ones.
    pub(super) assignments: Option<Arc<Assignments>>,
    pub(super) host_endpoint: Option<HostEndpoint>,
    /// They follow changes of the host, and end when they are dropped.
    pub(super) watchers: JoinSet<()>,
}

impl Network {
    /// Loads the programs for a host outside a swarm, in place of those that it has.
    pub(super) async fn load_standalone<'a>(
        &self,
        slot: &'a mut Option<Loaded>,
    ) -> Result<&'a mut Loaded, NetworkError> {
        let underlay = interfaces::default_underlay(&self.netlink).await?;
        let loaded = self.load(slot, &underlay, None).await?;
        self.plan_without_assignments(loaded).await?;
        Ok(loaded)
    }

    /// The host's endpoint comes first, so that the first plan keeps what an earlier agent made.
    pub(super) async fn plan_without_assignments(
        &self,
        loaded: &mut Loaded,
    ) -> Result<(), NetworkError> {
        loaded.assignments = Some(Arc::default());
        self.update_host_endpoint(loaded).await;
        let planned = self.plane.assign(Arc::default()).await;
        Ok(planned.inspect_err(|_| loaded.assignments = None)?)
    }

    /// Loads the programs, in place of those that the host has. `node` is the host in its swarm.
    pub(super) async fn load<'a>(
        &self,
        slot: &'a mut Option<Loaded>,
        underlay: &Underlay,
        node: Option<&NodeState>,
    ) -> Result<&'a mut Loaded, NetworkError> {
        let (own, netlink, plane) = (underlay.address, &self.netlink, &self.plane);
        let vxlan = match node {
            Some(node) => vxlan_device::create(netlink, node.data_path_port).await,
            None => None,
        };
        let decapsulator = self
            .create_decapsulator(own, node.filter(|_| vxlan.is_some()))
            .await;
        let links = decapsulator.as_ref().map_or_default(|it| it.links);
        let mut network = rules::read(netlink, own).await?;
        network.firewall = crate::host::firewall::Reader::default()
            .read(netlink)
            .await?;
        let config = self.config(programs(own, node, vxlan, links)?, &network);
        plane.load(config, self.facts(node, network)).await?;
        let sandboxes = self.sandboxes()?.clone();
        let (mut assignments, mut host_endpoint) = (None, None);
        if let Some(mut earlier) = slot.take() {
            earlier.watchers.shutdown().await;
            (assignments, host_endpoint) = (earlier.assignments, earlier.host_endpoint);
        }
        let mut watchers = JoinSet::new();
        let advertised = node.map_or(own, |node| node.advertise_addr.ip());
        let nics = nics::follow(netlink.clone(), plane.clone(), own, advertised);
        watchers.spawn(swarm_loops::supervised("nics", nics));
        if node.is_some() && own.is_ipv4() {
            let conflicts = address_conflicts::follow(netlink.clone(), plane.clone(), own);
            watchers.spawn(swarm_loops::supervised("address-conflicts", conflicts));
        }
        let (announcer, bpffs) = (self.announcer.clone(), self.options.bpffs.clone());
        let announcements = announcer.follow(bpffs, sandboxes.clone(), plane.clone());
        watchers.spawn(swarm_loops::supervised("announcements", announcements));
        let wakes = self.wakes.follow(self.options.bpffs.clone());
        watchers.spawn(swarm_loops::supervised("wakes", wakes));
        let big_tcp = big_tcp::follow(netlink.clone(), sandboxes, own);
        watchers.spawn(swarm_loops::supervised("big-tcp", big_tcp));
        if let Some(ifindex) = vxlan {
            let device = vxlan_device::activate(netlink.clone(), plane.clone(), ifindex);
            watchers.spawn(swarm_loops::supervised("vxlan-device", device));
        }
        if let Some(decapsulator) = decapsulator {
            watchers.spawn(swarm_loops::supervised(
                "decap",
                decapsulator.keep(plane.clone()),
            ));
        }
        Ok(slot.insert(Loaded {
            address: own,
            mtu: container_mtu(underlay.mtu, own.is_ipv6()),
            is_in_swarm: node.is_some(),
            assignments,
            host_endpoint,
            watchers,
        }))
    }

    /// `None` outside a swarm, and after a failure.
    async fn create_decapsulator(
        &self,
        own: IpAddr,
        node: Option<&NodeState>,
    ) -> Option<Decapsulator> {
        let links = DecapLinks {
            port: node?.data_path_port,
            is_underlay_v6: own.is_ipv6(),
            ..DecapLinks::default()
        };
        let made = Decapsulator::create(self.netlink.clone(), self.options.namespaces_dir(), links);
        let report = |error: &NetError| {
            warn!(finding = "restart", %error, "cannot create the namespace for decapsulation; a NIC with tunnel offload may corrupt downloads through the routing mesh");
        };
        made.await.inspect_err(report).ok()
    }

    /// Removes its namespace and interfaces, once its watcher has ended. Returns why that failed.
    pub(super) async fn remove_decapsulator(&self) -> Option<String> {
        let directory = NetnsDir::open(self.options.namespaces_dir()).ok()?;
        let error = decap::remove(&self.netlink, &directory).await.err()?;
        Some(format!("the namespace for decapsulation: {error}"))
    }

    fn config(&self, programs: Config, network: &HostNetwork) -> DataPathConfig {
        let options = &self.options;
        DataPathConfig {
            bpffs: options.bpffs.clone(),
            cgroup_root: options.cgroup_root(),
            programs,
            attach: AttachMode::default(),
            ingress_hook: options.ingress_hook,
            nics: network.nics.clone(),
            idle_connections: options.idle_connections(),
            conntrack_max: options.conntrack_max,
            snat_ports: options.snat_port_range.clone(),
            reserved_ports: options.run_dir.join("reserved-ports"),
            lro_record: options.run_dir.join(LRO_RECORD),
        }
    }

    fn facts(&self, node: Option<&NodeState>, network: HostNetwork) -> LocalFacts {
        LocalFacts {
            node: node.map_or_default(|node| node.node_id.clone()),
            network,
            interfaces: Vec::new(),
            tunnels: swarm_agent_core::network_encryption::Tunnels::default(),
            floating: BTreeMap::new(),
            held: BTreeMap::new(),
            sub_interfaces: Vec::new(),
            allowed_sources: self.options.allowed_sources(),
        }
    }

    /// Removes namespaces, programs, maps and interfaces, also those of an earlier agent, because
    /// the host goes down. Returns what could not be removed.
    pub(crate) async fn shut_down(&self) -> Vec<String> {
        let mut slot = self.loaded.lock().await;
        self.forget_endpoints(|_| true);
        self.unload(&mut slot).await
    }

    /// The same for a network without endpoints. A step that fails does not prevent the others.
    pub(super) async fn unload(&self, slot: &mut Option<Loaded>) -> Vec<String> {
        debug_assert!(self.endpoints.lock().is_empty());
        if let Some(mut loaded) = slot.take() {
            loaded.watchers.shutdown().await;
            if let Some(endpoint) = loaded.host_endpoint {
                endpoint.stop().await;
            }
        }
        let gateway = self.gateway.remove().await.err();
        if let Err(error) = self.plane.unload().await {
            warn!(%error, "cannot unload the data path; removing its pins");
        }
        let mut problems = self.remove_unused_namespaces(|_| false).await;
        if let Err(error) = DataPath::remove(&self.options.bpffs) {
            problems.push(format!("data path: {error}"));
        }
        swarm_agent_datapath::restore_large_receive_offload(&self.options.run_dir.join(LRO_RECORD));
        if let Some(error) = host_pair::remove(&self.netlink).await.err().or(gateway) {
            problems.push(format!("the host's veth pair: {error}"));
        }
        problems.extend(self.remove_tunnels().await);
        problems.extend(self.remove_decapsulator().await);
        problems
    }

    /// Removes the VXLAN and WireGuard devices. Returns why that failed.
    pub(super) async fn remove_tunnels(&self) -> Option<String> {
        let error = vxlan::remove(&self.netlink).await.err()?;
        Some(format!("the tunnel devices: {error}"))
    }
}

/// The constants of the programs. Outside a swarm they take no UDP port for VXLAN.
fn programs(
    own: IpAddr,
    node: Option<&NodeState>,
    vxlan: Option<u32>,
    decap: DecapLinks,
) -> Result<Config, NetError> {
    let mut packet_id = [0; 2];
    getrandom::fill(&mut packet_id).map_err(|error| NetError::System {
        action: "get random numbers",
        source: std::io::Error::other(error.to_string()),
    })?;
    Ok(Config {
        host_netns_cookie: current_cookie()?,
        node_addr: Addr::from(own),
        data_path_port: node.map_or(0, |node| node.data_path_port),
        packet_id: u16::from_ne_bytes(packet_id),
        tunnel_ifindex: vxlan.unwrap_or_default(),
        decap_veth_ifindex: decap.veth,
        decap_device_ifindex: decap.device,
        random_ports: 1,
        announced_addr: Addr::from(node.map_or(own, |node| node.data_path_addr)),
        ..Config::UNSET
    })
}
