//! Connects a container to the network and disconnects it: its namespace, its veths, their entries
//! in the maps, and its resolver. Both can be repeated, also by the next agent.

use std::{path::PathBuf, sync::Arc};

use swarm_agent_net::{
    AppliedSandbox, Attachment, Mac, NetError, TaskSandbox,
    dns::{Resolver, Servers, SharedNames},
    netns::Netns,
};
use swarm_core::datapath::{EndpointSpec, InterfaceSpec, LocalInterface, NetworkMode, Owner};
use tracing::warn;

use super::{Network, NetworkError, lock};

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

impl Network {
    /// Connects a container, and returns the path of its network namespace. After a failure or a
    /// cancellation, [`Self::disconnect`] removes what was made.
    pub(crate) async fn connect(&self, endpoint: Endpoint) -> Result<PathBuf, NetworkError> {
        let Endpoint { spec, dns } = endpoint;
        let mtu = self.register(&spec.owner).await?;
        if spec.mode == NetworkMode::Host {
            return Ok(self.sandboxes()?.share_host(spec.owner.name())?);
        }
        let applied = self.sandboxes()?.apply(&sandbox(&spec, mtu)).await?;
        let interfaces = local_interfaces(&spec, &applied);
        self.plane.attach(spec.owner.clone(), interfaces).await?;
        if let Some(dns) = dns {
            self.start_resolver(&spec, dns).await?;
        }
        Ok(applied.netns_path)
    }

    /// Disconnects a container and releases its node-local address. Succeeds if it is not
    /// connected.
    pub(crate) async fn disconnect(&self, owner: &Owner) -> Result<(), NetworkError> {
        let resolver = lock(&self.endpoints).remove(owner).flatten();
        if let Some(resolver) = resolver {
            resolver.stop().await;
            self.standby.forget(owner.name());
        }
        let detached = self.plane.detach(owner.clone()).await;
        self.addresses().release(owner);
        detached?;
        self.sandboxes()?.remove(owner.name()).await?;
        self.release_unused().await;
        Ok(())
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
        let is_used = |name: &str| lock(&self.endpoints).keys().any(|it| it.name() == name);
        names.retain(|name| !keep(name) && !is_used(name));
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
        let mut endpoints = lock(&self.endpoints);
        let forgotten = endpoints.extract_if(.., |owner, _| matches(owner));
        let owners: Vec<Owner> = forgotten.map(|(owner, _resolver)| owner).collect();
        for owner in &owners {
            self.standby.forget(owner.name());
        }
        owners
    }

    /// Counts the owner as connected, loads what the first container needs, and returns its MTU.
    async fn register(&self, owner: &Owner) -> Result<u32, NetworkError> {
        let mut slot = self.loaded.lock().await;
        lock(&self.endpoints).entry(owner.clone()).or_default();
        let loaded = match &mut *slot {
            Some(loaded) => loaded,
            None => self.load_standalone(&mut slot).await?,
        };
        self.update_host_endpoint(loaded).await;
        Ok(loaded.mtu)
    }

    /// Removes what only the last container needed.
    async fn release_unused(&self) {
        let mut slot = self.loaded.lock().await;
        let is_unused = lock(&self.endpoints).is_empty();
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
        let is_running = matches!(lock(&self.endpoints).get(owner), Some(Some(_)));
        let (false, Some(namespace)) = (is_running, self.namespace(owner)?) else {
            return Ok(());
        };
        // A container without egress does not get the host's servers: a query can carry anything.
        let servers = match Servers::of_task(&dns.nameservers) {
            Some(own) => own,
            None if spec.has_egress() => Servers::OfHost(self.options.resolv_conf.clone()),
            None => Servers::OfTask(Vec::new()),
        };
        let resolver = Resolver::start(namespace, dns.names.clone(), servers.clone()).await?;
        if let Some(entry) = lock(&self.endpoints).get_mut(owner) {
            *entry = Some(resolver);
            self.standby.serve(owner.name(), dns.names, servers);
        }
        Ok(())
    }
}

fn sandbox(spec: &EndpointSpec, mtu: u32) -> TaskSandbox {
    let attachment = |interface: &InterfaceSpec| Attachment {
        ifname: interface.name.clone(),
        address: interface.address,
        prefix_len: interface.subnet.prefix_len,
        mac: Mac::of(interface.address),
        mtu: interface.mtu(mtu),
        default_gateway: interface.default_gateway(),
    };
    TaskSandbox {
        name: spec.owner.name().to_owned(),
        sysctls: spec.sysctls.clone(),
        attachments: spec.interfaces.iter().map(attachment).collect(),
    }
}

/// The interfaces as the plan of the data path needs them.
fn local_interfaces(spec: &EndpointSpec, applied: &AppliedSandbox) -> Vec<LocalInterface> {
    let both = spec.interfaces.iter().zip(&applied.interfaces);
    let known = both.filter_map(|(interface, veth)| {
        Some(LocalInterface {
            owner: spec.owner.clone(),
            network: interface.network.clone(),
            address: interface.address,
            subnet: interface.subnet,
            gateway: interface.gateway?,
            ifindex: veth.host_ifindex,
            netns: applied.cookie,
        })
    });
    known.collect()
}
