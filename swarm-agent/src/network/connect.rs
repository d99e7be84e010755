//! Connects a container to the network and disconnects it: its namespace, its veths, their entries
//! in the maps, and its resolver. Both can be repeated, also by the next agent.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use swarm_agent_core::datapath::{
    EndpointSpec, Grant, InterfaceSpec, LocalInterface, NetworkMode, Owner, container_mtu,
};
use swarm_agent_datapath::disable_tunnel_segmentation;
use swarm_agent_net::{
    AppliedSandbox, Attachment, Mac, NetError, NetnsDir, TaskSandbox,
    dns::{Resolver, Servers, SharedNames},
    netlink::plugin_link::PluginLink,
    netns::Netns,
    sysctl,
};
use swarm_model::sub_interface::Parent;
use swarm_model::types::MIN_IPV6_MTU;
use tracing::{debug, warn};

use super::{Network, NetworkError, datapath::Attached, parents, plugins::Begun};

/// How long the kernel has to remove the veths of a released namespace by itself.
const RELEASE_DELAY: Duration = Duration::from_millis(500);
/// The MTU of Ethernet, for want of a known underlay.
const USUAL_MTU: u32 = 1500;

/// What the network knows of a connected container.
#[derive(Debug, Default)]
pub(super) struct Connection {
    resolver: Option<(Resolver, Servers)>,
    /// For a standalone container: its namespace as it was last requested, and the indexes of its
    /// veths on the host. `None` while it is being made.
    applied: Option<(TaskSandbox, Vec<u32>)>,
    /// The parents of its macvlan and ipvlan interfaces.
    pub(super) parents: Vec<Parent>,
}

/// What a container needs of the network.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) spec: EndpointSpec,
    /// `None`: nothing listens on 127.0.0.11 in its namespace.
    pub(crate) dns: Option<Dns>,
}

/// The settings of a container's resolver.
#[derive(Debug)]
pub(crate) struct Dns {
    /// The names that it serves. The caller keeps them up to date.
    pub(crate) names: Arc<SharedNames>,
    /// The container's own upstream servers (`--dns`).
    pub(crate) nameservers: Vec<String>,
}

/// The ingress network does without IPv6, because the routing mesh translates to IPv4.
fn warn_if_too_narrow_for_ipv6(spec: &EndpointSpec, mtu: u32) {
    for interface in &spec.interfaces {
        let mtu = interface.mtu(mtu);
        if let Some(name) = (interface.network.as_ref()).and_then(|id| spec.network_names.get(id))
            && interface.ipv6.is_some()
            && mtu < MIN_IPV6_MTU
        {
            warn!(
                finding = "restart",
                "tasks have no IPv6 on the network {name}, because its MTU on this node is {mtu}; raise the NIC's MTU by {}",
                MIN_IPV6_MTU - mtu
            );
        }
    }
}

impl Network {
    /// Connects a container, and returns the path of its network namespace. After a failure or a
    /// cancellation, [`Self::disconnect`] removes what was made. A standalone container that is
    /// connected already gets only the differences.
    pub(crate) async fn connect(&self, mut endpoint: Endpoint) -> Result<PathBuf, NetworkError> {
        let mtu = self.register(&endpoint.spec.owner).await?;
        if self.plane.needs().borrow().lowers_mtu() {
            endpoint.spec.encrypt_overlays();
        }
        warn_if_too_narrow_for_ipv6(&endpoint.spec, mtu);
        (endpoint.spec.limit_ipv6(sysctl::has_ipv6(), mtu)).map_err(NetworkError::NoIpv6)?;
        let (owner, wanted) = (&endpoint.spec.owner, sandbox(&endpoint.spec, mtu));
        let former = (self.endpoints.lock().get(owner)).and_then(|known| known.applied.clone());
        let former = former.map(|(sandbox, _)| sandbox);
        let interfaces = endpoint.spec.interfaces.iter();
        for parent in interfaces.filter_map(|it| it.parent.as_ref()) {
            self.ensure_parent(parent).await?;
        }
        let (owner, interfaces) = (owner.clone(), endpoint.spec.interfaces.clone());
        let namespace = self.attach(endpoint, former.as_ref(), wanted).await?;
        self.plugins.complete(&owner, &interfaces).await?;
        Ok(namespace)
    }

    /// Gets what plugins have for one interface of [`Self::connect`]. They may enter the owner's
    /// namespace, so this makes it. [`Self::disconnect`] undoes both.
    pub(crate) async fn attach_plugins(
        &self,
        owner: &Owner,
        begun: Begun,
    ) -> Result<Grant, NetworkError> {
        self.register(owner).await?;
        NetnsDir::open(self.options.namespaces_dir())?.ensure(owner.name())?;
        Ok(self.plugins.attach(begun).await?)
    }

    /// Takes over a running standalone container without changing its namespace or loading the
    /// programs.
    pub(crate) async fn adopt(&self, mut endpoint: Endpoint) -> Result<(), NetworkError> {
        let mtu = container_mtu(USUAL_MTU, false);
        (endpoint.spec.limit_ipv6(sysctl::has_ipv6(), mtu)).map_err(NetworkError::NoIpv6)?;
        let present = sandbox(&endpoint.spec, mtu);
        (self.endpoints.lock().entry(endpoint.spec.owner.clone())).or_default();
        let adopted = self.attach(endpoint, Some(&present), present.clone());
        adopted.await.map(drop)
    }

    async fn attach(
        &self,
        Endpoint { spec, dns }: Endpoint,
        former: Option<&TaskSandbox>,
        wanted: TaskSandbox,
    ) -> Result<PathBuf, NetworkError> {
        if spec.mode == NetworkMode::Host {
            return Ok(self.sandboxes()?.share_host(spec.owner.name())?);
        }
        self.claim_parents(&spec)?;
        let applied = self.sandboxes()?.update(former, &wanted).await?;
        segment_own_tunnels(&spec, &applied).await?;
        if let Owner::Container(_) = spec.owner
            && let Some(known) = self.endpoints.lock().get_mut(&spec.owner)
        {
            let veths = applied.interfaces.iter().map(|veth| veth.host_ifindex);
            known.applied = Some((wanted, veths.filter(|index| *index != 0).collect()));
        }
        let bypassing = spec.interfaces.iter().filter(|it| !it.is_veth());
        let interfaces = Attached {
            sub_interfaces: bypassing.flat_map(InterfaceSpec::addresses).collect(),
            veths: local_interfaces(&spec, &applied),
        };
        self.plane.attach(spec.owner.clone(), interfaces).await?;
        self.announcer.watch(&spec, &applied);
        if let Some(dns) = dns {
            self.start_resolver(&spec, dns).await?;
        }
        Ok(applied.netns_path)
    }

    /// Disconnects a container and releases its node-local address. Succeeds if it is not
    /// connected.
    pub(crate) async fn disconnect(&self, owner: &Owner) -> Result<(), NetworkError> {
        self.plugins.release(owner, &[]).await;
        let known = self.endpoints.lock().remove(owner).unwrap_or_default();
        if let Some((resolver, _)) = known.resolver {
            resolver.stop().await;
            self.standby.forget(owner.name());
        }
        self.announcer.forget(owner);
        let detached = self.plane.detach(owner.clone()).await;
        self.addresses().release(owner);
        // A sub-interface has to go at once: the next one may have its MAC or IP address.
        let removed = match known.applied.filter(|_| known.parents.is_empty()) {
            Some((_, veths)) => {
                self.remove_later(veths);
                self.sandboxes()?.release(owner.name())
            }
            None => self.sandboxes()?.remove(owner.name()).await,
        };
        self.pools().retain(|holder, _| holder != owner);
        removed?;
        self.release_unused().await;
        Ok(detached?)
    }

    /// Removing a veth waits for several RCU grace periods, so no caller does. One is left only if
    /// a closing socket or another container still uses its namespace.
    fn remove_later(&self, veths: Vec<u32>) {
        let (netlink, plane) = (self.netlink.clone(), self.plane.clone());
        tokio::spawn(async move {
            tokio::time::sleep(RELEASE_DELAY).await;
            for ifindex in veths {
                if let Err(error) = netlink.delete_link_index(ifindex).await {
                    warn!(%error, "cannot remove the veth of a container that has ended");
                }
            }
            if let Err(error) = plane.sweep().await {
                debug!(%error, "cannot remove the links of removed veths");
            }
        });
    }

    /// The network namespace of a container, if it has one of its own.
    pub(crate) fn namespace(&self, owner: &Owner) -> Result<Option<Netns>, NetError> {
        self.sandboxes()?.namespace(owner.name())
    }

    /// Removes the namespaces that no connected container has, except those that `keep` names. A
    /// killed agent leaves such. Returns what could not be removed.
    pub(crate) async fn remove_unused_namespaces(
        &self,
        keep: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let listed = self.sandboxes().and_then(|all| Ok((all, all.list()?)));
        let (sandboxes, mut names) = match listed {
            Ok(listed) => listed,
            Err(error) => return vec![format!("cannot list the namespaces: {error}")],
        };
        let is_used = |name: &str| self.endpoints.lock().keys().any(|it| it.name() == name);
        names.retain(|name| !keep(name) && !is_used(name));
        self.plugins.abandon(&names).await;
        let mut problems = Vec::new();
        for name in names {
            if let Err(error) = sandboxes.remove(&name).await {
                problems.push(format!("namespace {name}: {error}"));
            }
        }
        problems
    }

    /// Drops the resolvers and leases of these owners, and returns those that were connected. The
    /// caller removes their interfaces.
    pub(super) fn forget_endpoints(&self, matches: impl Fn(&Owner) -> bool) -> Vec<Owner> {
        self.addresses().retain(|owner| !matches(owner));
        self.pools().retain(|owner, _| !matches(owner));
        let mut endpoints = self.endpoints.lock();
        let forgotten = endpoints.extract_if(.., |owner, _| matches(owner));
        let owners: Vec<Owner> = forgotten.map(|(owner, _connection)| owner).collect();
        for owner in &owners {
            self.announcer.forget(owner);
            self.standby.forget(owner.name());
        }
        owners
    }

    /// Counts the owner as connected, loads what the first container needs, and returns its MTU.
    pub(crate) async fn register(&self, owner: &Owner) -> Result<u32, NetworkError> {
        let mut slot = self.loaded.lock().await;
        let is_standalone = matches!(owner, Owner::Container(_));
        if is_standalone && self.has_unknown_tasks.load(Ordering::Relaxed) {
            return Err(NetworkError::UnknownTasks);
        }
        self.endpoints.lock().entry(owner.clone()).or_default();
        let loaded = match &mut *slot {
            Some(loaded) => loaded,
            None => self.load_standalone(&mut slot).await?,
        };
        if is_standalone {
            self.serve_standalone(loaded).await?;
        }
        self.update_host_endpoint(loaded).await;
        Ok(loaded.mtu)
    }

    /// Removes what only the last task needed. What standalone containers need stays, because
    /// loading the programs takes longer than running a container.
    async fn release_unused(&self) {
        let mut slot = self.loaded.lock().await;
        let is_unused = self.endpoints.lock().is_empty() && !self.gateway.is_present();
        match slot.as_mut().filter(|_| is_unused) {
            None => {}
            Some(loaded) if loaded.is_in_swarm => self.update_host_endpoint(loaded).await,
            Some(_) => {
                for problem in self.unload(&mut slot).await {
                    warn!(problem, "cannot remove all of the unused container network");
                }
            }
        }
    }

    async fn start_resolver(&self, spec: &EndpointSpec, dns: Dns) -> Result<(), NetError> {
        let owner = &spec.owner;
        // A container without egress does not get the host's servers: a query can carry anything.
        let servers = match Servers::of_task(&dns.nameservers) {
            Some(own) => own,
            None if spec.has_egress() => Servers::OfHost(self.options.resolv_conf.clone()),
            None => Servers::OfTask(Vec::new()),
        };
        let running = self.endpoints.lock().get(owner).and_then(|known| {
            let (resolver, servers) = known.resolver.as_ref()?;
            Some((resolver.sockets().clone(), servers.clone()))
        });
        let is_same = running.as_ref().is_some_and(|it| it.1 == servers);
        let (false, Some(namespace)) = (is_same, self.namespace(owner)?) else {
            return Ok(());
        };
        let sockets = match running {
            Some((sockets, _)) => sockets,
            None => self.standby.sockets(&namespace).await?,
        };
        if let Some(entry) = self.endpoints.lock().get_mut(owner) {
            (self.standby).serve(owner.name(), &sockets, dns.names.clone(), servers.clone());
            let policy = Arc::clone(self.plane.domains());
            let resolver = Resolver::start(sockets, namespace, dns.names, servers.clone(), policy);
            if let Some((former, _)) = entry.resolver.replace((resolver, servers)) {
                tokio::spawn(former.drain());
            }
        }
        Ok(())
    }

    /// Leaves the containers' queries to the standby resolver, and replies to those in progress.
    pub(crate) async fn hand_over_resolvers(&self) {
        self.standby.activate();
        let drain = |known: &mut Connection| Some(known.resolver.take()?.0.drain());
        let draining: Vec<_> = self
            .endpoints
            .lock()
            .values_mut()
            .filter_map(drain)
            .collect();
        futures::future::join_all(draining).await;
    }
}

/// Lets a container's own tunnels pass its encrypted networks.
async fn segment_own_tunnels(
    spec: &EndpointSpec,
    applied: &AppliedSandbox,
) -> Result<(), NetError> {
    for interface in spec
        .interfaces
        .iter()
        .filter(|one| one.is_encrypted && one.is_veth())
    {
        let name = interface.name.clone();
        let namespace = Netns::at(&applied.netns_path, spec.owner.name())?;
        let disabled = namespace.run_in_async(move || disable_tunnel_segmentation(&name));
        if let Err(error) = disabled.await? {
            let container = spec.owner.name();
            warn!(%error, container, "cannot turn off tunnel segmentation; long transfers in the container's own tunnels stall");
        }
    }
    Ok(())
}

fn sandbox(spec: &EndpointSpec, mtu: u32) -> TaskSandbox {
    let attachment = |(index, interface): (usize, &InterfaceSpec)| Attachment {
        ifname: interface.name.clone(),
        addresses: interface.configured_addresses(),
        mac: Mac(interface.mac()),
        mtu: interface.mtu(mtu),
        default_gateways: spec.default_gateways(index),
        sub_interface: interface.parent.as_ref().map(parents::of_sandbox),
        plugin_link: plugin_link(interface),
    };
    TaskSandbox {
        name: spec.owner.name().to_owned(),
        sysctls: spec.sysctls.clone(),
        attachments: spec.interfaces.iter().enumerate().map(attachment).collect(),
        is_self_managed: spec.has_net_admin,
    }
}

fn plugin_link(interface: &InterfaceSpec) -> Option<PluginLink> {
    let (grant, link) = (interface.grant.as_ref()?, interface.link()?);
    let routes = link.routes.iter().map(|it| (it.to, it.via));
    let usable = routes.filter(|((to, _), _)| to.is_ipv4() || interface.ipv6.is_some());
    Some(PluginLink {
        endpoint: grant.endpoint.clone(),
        source: link.source.clone(),
        mac: grant.mac.map(Mac),
        routes: usable.collect(),
    })
}

/// The interfaces as the plan of the data path needs them.
fn local_interfaces(spec: &EndpointSpec, applied: &AppliedSandbox) -> Vec<LocalInterface> {
    let both = spec.interfaces.iter().zip(&applied.interfaces);
    let veths = both.filter(|(interface, _)| interface.is_veth());
    let known = veths.filter_map(|(interface, veth)| {
        Some(LocalInterface {
            owner: spec.owner.clone(),
            network: interface.network.clone(),
            address: interface.address,
            subnet: interface.subnet,
            gateway: interface.gateway?,
            ifindex: veth.host_ifindex,
            netns: applied.cookie,
            standalone: interface.standalone.clone(),
            ipv6: interface.ipv6,
            netns_id: veth.netns_id,
            has_net_admin: spec.has_net_admin,
        })
    });
    known.collect()
}
