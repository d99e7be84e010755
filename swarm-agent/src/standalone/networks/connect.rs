//! Connects a container, changes its networks while it runs, and disconnects it. Calls for one
//! container come one after the other and are not cancelled. Those for different ones overlap.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    sync::Arc,
};

use swarm_agent_core::datapath::{
    Owner,
    standalone::{self, Lease},
};
use swarm_agent_engine_api::HostError;
use swarm_agent_executor::ContainerId;
use swarm_agent_net::netns::NetnsDir;
use swarm_api::HttpError;
use swarm_model::{
    local_networks::{self, BRIDGE_NETWORK, HOST_NETWORK, NetworkRecord, PoolLease},
    standalone::networking::{BoundPort, Connected, ConnectedEndpoint, EndpointConfig},
};
use tracing::{error, warn};

use super::{Attached, Client, Connection, Networks, State, plugins, ports::Port, refused};
use crate::{
    cluster::membership::failed,
    network::{Dns, Endpoint, NetworkError},
    state::StateDir,
};

pub(super) fn owner(id: &ContainerId) -> Owner {
    Owner::Container(id.to_string())
}

/// After status 503 a restart policy tries again without counting an attempt.
pub(super) fn not_connected(error: &NetworkError) -> HostError {
    const WHAT: &str = "failed to set up container networking";
    if matches!(error, NetworkError::Plugin(it) if it.is_absent()) {
        return HttpError::new(503, format!("{WHAT}: {error}")).into();
    }
    failed(WHAT, error)
}

/// The lease from `before` that a container keeps on a local network.
pub(super) fn kept<'a>(
    network: &NetworkRecord,
    config: &EndpointConfig,
    before: &'a [Lease],
) -> Option<&'a Lease> {
    before.iter().find(|lease| {
        lease.network_id == network.id
            && (lease.config.address, lease.config.ipv6) == (config.address, config.ipv6)
    })
}

/// Whether one of the leases is on a predefined network.
pub(super) fn is_on(leases: &[Lease], name: &str) -> bool {
    leases.iter().any(|lease| lease.network_name == name)
}

impl Networks {
    /// Makes the container's network what `client` says. The addresses and ports that it has stay.
    /// After a failure it has what it had before.
    pub(crate) async fn connect(&self, client: &Client) -> Result<Attached, HostError> {
        self.check(&client.networking)?;
        let _claim = self.claim(client.id.as_str()).await;
        let former = self.state().containers.get(&client.id).cloned();
        let changed = self.change(client, former.as_ref()).await;
        match (&changed, former) {
            (Ok(_), _) => self.settle(&client.id),
            (Err(_), Some(former)) => self.roll_back(former).await,
            (Err(_), None) => {
                if let Err(error) = self.release(&client.id).await {
                    warn!(container = %client.id, %error, "cannot undo a failed connect");
                }
            }
        }
        let kept =
            (self.state().containers.get(&client.id)).map(|it| plugins::endpoints(&it.leases));
        if let Some(kept) = kept {
            self.network
                .plugins()
                .release(&owner(&client.id), &kept)
                .await;
        }
        self.try_report(&client.id).await;
        changed
    }

    /// Connects a network namespace that another process has made, such as BuildKit for a step.
    pub(crate) async fn connect_namespace(
        &self,
        client: &Client,
        namespace: &Path,
    ) -> Result<(), HostError> {
        // First, because a namespace without a registered owner may be removed at any time.
        let shared = async {
            self.network.register(&owner(&client.id)).await?;
            let directory = NetnsDir::open(self.options.namespaces_dir())?;
            directory.share(client.id.as_str(), namespace)?;
            Ok::<_, NetworkError>(())
        };
        if let Err(error) = shared.await {
            self.disconnect(&client.id).await?;
            return Err(not_connected(&error));
        }
        self.connect(client).await.map(drop)
    }

    /// Releases all that a container has. Succeeds if it is not connected.
    pub(crate) async fn disconnect(&self, id: &ContainerId) -> Result<(), HostError> {
        let _claim = self.claim(id.as_str()).await;
        let released = self.release(id).await;
        self.try_report(id).await;
        released
    }

    async fn release(&self, id: &ContainerId) -> Result<(), HostError> {
        let disconnected = self.network.disconnect(&owner(id)).await;
        let mut state = self.state();
        if let Some(gone) = state.containers.remove(id) {
            self.refresh_names(&state, &[gone.leases, gone.former].concat());
        }
        disconnected.map_err(|error| failed("disconnecting the container", &error))
    }

    /// Takes over the containers that an earlier agent has connected, before the first plan.
    pub(crate) async fn restore(&self, running: Vec<(Client, Connected)>) {
        self.update_gateways().await;
        let endpoints = self.remember(running);
        self.resume_plugins();
        for endpoint in endpoints {
            let container = endpoint.spec.owner.name().to_owned();
            if let Err(error) = self.network.adopt(endpoint).await {
                error!(finding = "restart", container, %error, "cannot take over the network of a running container");
            }
        }
        if let Err(error) = self.network.adopt_gateway().await {
            error!(finding = "restart", %error, "cannot set up the gateway of the local networks");
        }
    }

    fn remember(&self, running: Vec<(Client, Connected)>) -> Vec<Endpoint> {
        let mut state = self.state();
        let (mut endpoints, mut all) = (Vec::new(), Vec::new());
        for (client, connected) in running {
            let lease = |endpoint| self.restore_lease(&state, &client, endpoint);
            let mut connection = Connection {
                leases: connected.endpoints.iter().filter_map(lease).collect(),
                former: Vec::new(),
                ports: connected.ports.into_iter().map(Port::restore).collect(),
                names: Arc::default(),
                client,
            };
            endpoints.push(self.endpoint(&mut connection));
            all.extend(connection.leases.iter().cloned());
            (state.containers).insert(connection.client.id.clone(), connection);
        }
        if all.iter().any(|lease| lease.swarm_network.is_some()) {
            // The resolvers reply from now on, and the node starts later.
            let stored = StateDir::at(&self.options.state_dir).assignments();
            state.assignments = Arc::new(stored.ok().flatten().unwrap_or_default());
        }
        self.refresh_names(&state, &all);
        endpoints
    }

    /// `None` if the network is gone.
    fn restore_lease(
        &self,
        state: &State,
        client: &Client,
        endpoint: &ConnectedEndpoint,
    ) -> Option<Lease> {
        if let Some(network) = &endpoint.swarm_network {
            let lease = self.restore_swarm_lease(client, network, endpoint.interface.as_ref()?);
            return self.restore_grant(client, lease, &network.spec);
        }
        let find = |reference| local_networks::find(&state.records, reference);
        // The identifier of a predefined network changes with the machine's.
        let record = find(&endpoint.network_id).or_else(|| find(&endpoint.network_name))?;
        let mut configs = client.networking.endpoints.iter();
        let config =
            configs.find(|it| local_networks::find(&state.records, &it.network) == Some(record));
        let config = config.cloned().unwrap_or_default();
        let present = endpoint.interface.as_ref();
        let mut lease = Lease::local(record, &config, present.map(|it| it.address));
        if let (Some(interface), Some(present)) = (&mut lease.interface, present) {
            interface.name.clone_from(&present.name);
            if record.is_predefined() {
                (self.network.addresses()).restore(owner(&client.id), present.address);
            } else if record.spec.is_configured_by_nodes() {
                let lease = PoolLease::on(record, present.address);
                self.network.pools().restore(&owner(&client.id), lease);
            }
        }
        self.restore_grant(client, lease, &record.spec)
    }

    async fn change(
        &self,
        client: &Client,
        former: Option<&Connection>,
    ) -> Result<Attached, HostError> {
        let before = former.map_or(&[][..], |it| &it.leases);
        let mut obtained = self.swarm_leases(client, before).await?;
        // Before `reserve`, because a port may be published at a gateway's address.
        let registered = self.network.register(&owner(&client.id)).await;
        registered.map_err(|error| not_connected(&error))?;
        Box::pin(self.plugin_leases(client, before, &mut obtained)).await?;
        let (endpoint, attached) = self.reserve(client, former, &obtained)?;
        let connected = self.network.connect(endpoint).await;
        connected.map_err(|error| not_connected(&error))?;
        Ok(attached)
    }

    /// Gives the container its addresses, ports and names. The `obtained` leases are from the
    /// managers and from plugins.
    fn reserve(
        &self,
        client: &Client,
        former: Option<&Connection>,
        obtained: &[Lease],
    ) -> Result<(Endpoint, Attached), HostError> {
        let mut state = self.state();
        let before = former.map_or_default(|it| it.leases.clone());
        let configs = client.networking.endpoints.iter();
        let leases = configs.map(
            |config| match obtained.iter().find(|it| it.config == *config) {
                Some(lease) => Ok(lease.clone()),
                None => self.lease(&state, client, config, &before),
            },
        );
        let mut leases = leases.collect::<Result<Vec<Lease>, _>>()?;
        self.add_gateway(&state, client, &before, &mut leases)?;
        if former.is_some() && is_on(&before, HOST_NETWORK) != is_on(&leases, HOST_NETWORK) {
            let text =
                "a running container cannot be connected to or disconnected from the host network";
            return Err(HttpError::new(403, text).into());
        }
        let ports = match former.filter(|it| !it.ports.is_empty()) {
            _ if !standalone::has_egress(&leases) => Vec::new(),
            Some(former) => former.ports.clone(),
            None => self.allocate_ports(&mut state, client, &leases)?,
        };
        let mut connection = Connection {
            client: client.clone(),
            leases,
            former: before,
            ports,
            names: former.map_or_default(|it| Arc::clone(&it.names)),
        };
        let endpoint = self.endpoint(&mut connection);
        check_distinct(client, &connection.leases)?;
        let (hosts, resolv_conf) = self.name_files(&state, &connection, former.is_none())?;
        let attached = Attached {
            connected: standalone::connected(&connection.leases, &bound(&connection.ports)),
            hosts,
            resolv_conf,
        };
        self.put(&mut state, connection);
        Ok((endpoint, attached))
    }

    /// The container's lease on a local network: that from `before`, or a new one.
    pub(super) fn lease(
        &self,
        state: &State,
        client: &Client,
        config: &EndpointConfig,
        before: &[Lease],
    ) -> Result<Lease, HostError> {
        let Some(record) = local_networks::find(&state.records, &config.network) else {
            return Err(HttpError::no_such_network(&config.network).into());
        };
        if let Some(kept) = kept(record, config, before) {
            return Ok(Lease {
                config: config.clone(),
                ..kept.clone()
            });
        }
        if record.has_plugins() {
            // It did not exist yet when the plugins were called.
            return Err(HttpError::no_such_network(&config.network).into());
        }
        let address = match record.allocation {
            Some(_) => Some(self.address(state, client, record, config)?),
            None => None,
        };
        Ok(Lease::local(record, config, address))
    }

    pub(super) fn address(
        &self,
        state: &State,
        client: &Client,
        record: &NetworkRecord,
        config: &EndpointConfig,
    ) -> Result<Ipv4Addr, HostError> {
        if record.is_predefined() {
            // Tasks are on this network, too.
            let leased = self.network.addresses().allocate(owner(&client.id));
            return leased.map_err(|error| failed("allocating an address", &error));
        }
        if record.spec.is_configured_by_nodes() {
            let leased = self
                .network
                .pools()
                .allocate(&owner(&client.id), record, config.address);
            return leased.map_err(refused);
        }
        let leases = (state.containers.values()).flat_map(|other| other.leases_on(&record.id));
        let interfaces = leases.filter_map(|lease| lease.interface.as_ref());
        let taken = interfaces.flat_map(|it| it.addresses().chain([it.address.into()]));
        let requested = state.requested.iter().copied();
        let of_others = requested.filter(|it| config.static_addresses().all(|own| own != *it));
        let asked: Vec<IpAddr> = config.static_addresses().collect();
        let of_plugins = self.network.plugins().taken_on(&record.id, &asked);
        let taken = taken.chain(of_others).chain(of_plugins).collect();
        let leased = record.lease((config.address, config.ipv6), &taken);
        leased.map_err(refused)
    }

    /// Completes the container's interfaces, and returns what `network` needs.
    fn endpoint(&self, connection: &mut Connection) -> Endpoint {
        let Connection { client, leases, .. } = connection;
        standalone::isolate_gateway(leases, &client.networking.endpoints);
        let (id, sysctls) = (client.id.as_str(), &client.spec.sysctls);
        let spec = standalone::arrange(
            id,
            leases,
            &bound(&connection.ports),
            &client.allowed,
            sysctls,
            client.has_net_admin,
        );
        let dns = self.uses_resolver(connection).then(|| Dns {
            names: Arc::clone(&connection.names),
            nameservers: connection.client.spec.dns.nameservers.clone(),
        });
        Endpoint { spec, dns }
    }

    /// Records a connection in place of the container's earlier one.
    fn put(&self, state: &mut State, connection: Connection) {
        let (id, mut changed) = (connection.client.id.clone(), connection.leases.clone());
        if let Some(earlier) = state.containers.insert(id.clone(), connection) {
            changed.extend(earlier.leases);
            self.refresh_names_of(state, &state.containers[&id]);
        }
        self.refresh_names(state, &changed);
    }

    /// Ends a change: the addresses that the container has given up are free.
    fn settle(&self, id: &ContainerId) {
        if let Some(connection) = self.state().containers.get_mut(id) {
            connection.former.clear();
            let (own, leases) = (owner(id), &connection.leases);
            self.network.pools().retain(|holder, held| {
                *holder != own || leases.iter().any(|it| it.address() == Some(held.address))
            });
            if !is_on(&connection.leases, BRIDGE_NETWORK) {
                self.network.addresses().release(&owner(id));
            }
        }
    }

    async fn roll_back(&self, mut former: Connection) {
        let (id, endpoint) = (former.client.id.clone(), self.endpoint(&mut former));
        if let Err(error) = self.network.connect(endpoint).await {
            warn!(container = %id, %error, "cannot undo a failed change of a container's networks");
        }
        self.put(&mut self.state(), former);
        self.settle(&id);
    }
}

fn bound(ports: &[Port]) -> Vec<BoundPort> {
    ports.iter().map(|port| port.bound).collect()
}

/// Refuses a network that is named twice, overlapping subnets, and two interfaces with one name.
fn check_distinct(client: &Client, leases: &[Lease]) -> Result<(), HttpError> {
    let (mut networks, mut interfaces) = (BTreeSet::new(), BTreeSet::new());
    for (index, lease) in leases.iter().enumerate() {
        if !networks.insert(&lease.network_id) {
            let (name, network) = (&client.name, &lease.network_name);
            let text = format!("endpoint with name {name} already exists in network {network}");
            return Err(HttpError::new(403, text));
        }
        let overlaps = |it: &&Lease| {
            (it.interface.as_ref().zip(lease.interface.as_ref()))
                .is_some_and(|(a, b)| a.overlaps(b))
        };
        if let Some(other) = leases[..index].iter().find(overlaps) {
            return Err(HttpError::invalid(format!(
                "networks {} and {} have overlapping subnets: a container cannot be attached to both",
                other.network_name, lease.network_name
            )));
        }
        if let Some(interface) = &lease.interface
            && !interfaces.insert(&interface.name)
        {
            let text = format!("the container has an interface {} already", interface.name);
            return Err(HttpError::invalid(text));
        }
    }
    Ok(())
}
