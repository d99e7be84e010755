//! The networks of standalone containers: which local networks exist, and which addresses, ports
//! and names each running container has. `network` makes that real.
//!
//! | file | subject |
//! |---|---|
//! | `records` | the local networks and their files |
//! | `connect` | a container's leases, from its start to its exit |
//! | `swarm` | its addresses on attachable networks, which the managers hold |
//! | `plugins` | networks and leases that network or IPAM plugins have a part in |
//! | `ports` | its published ports |
//! | `names` | its name files and the table of its resolver |

mod connect;
mod names;
mod plugins;
mod ports;
mod records;
mod swarm;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use parking_lot::{Mutex, MutexGuard};
use swarm_agent_core::{datapath::standalone::Lease, host_ports};
use swarm_agent_engine_api::HostError;
use swarm_agent_executor::ContainerId;
use swarm_agent_net::dns::SharedNames;
use swarm_api::HttpError;
use swarm_model::{
    assignments::{Assignment, Assignments},
    labels::traffic::Rules,
    local_networks::{self, NetworkRecord, Refusal},
    requests::find_network_among,
    standalone::networking::{Connected, Networking},
    types::{ContainerSpec, NetworkDriver, Protocol},
};

use self::ports::Port;
use crate::{
    cluster::membership::Member, config::Options, host::facts::HostFacts, network::Network,
};

/// A container as its network needs to know it.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) id: ContainerId,
    /// Without a leading slash.
    pub(crate) name: String,
    /// For its hostname, DNS settings, extra hosts and `net.*` parameters.
    pub(crate) spec: ContainerSpec,
    pub(crate) domain_name: String,
    pub(crate) networking: Networking,
    /// The ports that it or its image exposes.
    pub(crate) exposed: Vec<(u16, Protocol)>,
    pub(crate) has_net_admin: bool,
    /// The sources that reach its published ports.
    pub(crate) allowed: Rules,
}

/// What a connected container has got, and the text of its name files.
#[derive(Clone, Debug)]
pub(crate) struct Attached {
    pub(crate) connected: Connected,
    pub(crate) hosts: String,
    pub(crate) resolv_conf: String,
}

/// The local networks of this host, and the standalone containers on any network.
#[derive(Debug)]
pub(crate) struct Networks {
    network: Arc<Network>,
    options: Options,
    hostname: String,
    state: Mutex<State>,
    /// Held while the file and the parent of a network are created or removed.
    changing: tokio::sync::Mutex<()>,
    /// From [`Self::resume`] on.
    member: OnceLock<Arc<Member>>,
    claims: swarm::Claims,
}

#[derive(Debug, Default)]
struct State {
    /// The predefined ones first.
    records: Vec<NetworkRecord>,
    /// Those that are being created. Their names and subnets are taken.
    pending: Vec<NetworkRecord>,
    containers: BTreeMap<ContainerId, Connection>,
    /// See [`Networks::set_requested`].
    requested: BTreeSet<IpAddr>,
    /// The ephemeral port that was chosen last.
    last_port: u16,
    /// Those from which the names on the swarm's networks were last made.
    assignments: Arc<Assignments>,
}

/// What a running container has.
#[derive(Clone, Debug)]
struct Connection {
    client: Client,
    /// One for each of its networks, and then that of the gateway service if it has one.
    leases: Vec<Lease>,
    /// During a change, the leases from before it. Their addresses are still in use.
    former: Vec<Lease>,
    ports: Vec<Port>,
    names: Arc<SharedNames>,
}

impl Connection {
    /// Its leases on a network, also one that it is giving up.
    fn leases_on<'a>(&'a self, network_id: &'a str) -> impl Iterator<Item = &'a Lease> {
        let all = self.leases.iter().chain(&self.former);
        all.filter(move |lease| lease.network_id == network_id)
    }
}

impl Networks {
    /// Reads the stored networks. It changes nothing on the host.
    pub(crate) fn open(
        options: &Options,
        facts: &HostFacts,
        network: Arc<Network>,
    ) -> anyhow::Result<Self> {
        let predefined = NetworkRecord::predefined(|name| facts.network_id(name), facts.started_at);
        let mut records = Vec::from(predefined);
        records.extend(records::read(options)?);
        Ok(Self {
            network,
            options: options.clone(),
            hostname: facts.engine.hostname.clone(),
            state: Mutex::new(State {
                records,
                ..State::default()
            }),
            changing: tokio::sync::Mutex::default(),
            member: OnceLock::new(),
            claims: swarm::Claims::default(),
        })
    }

    /// Completes the start of the agent, after [`Self::restore`] and the start of the node.
    pub(crate) async fn resume(self: &Arc<Self>, member: Arc<Member>) {
        let is_member = !matches!(member.parts().state.node(), Ok(None));
        self.member.get_or_init(|| member);
        swarm_loops::spawn("container-names", Arc::clone(self).follow_names());
        self.network.resume(is_member).await;
    }

    /// Where a container finds its network namespace while it is connected, also the host's.
    pub(crate) fn namespace_path(&self, id: &ContainerId) -> PathBuf {
        self.options.namespaces_dir().join(id.as_str())
    }

    /// Takes the static addresses of all containers, running or not. Only a container that asks for
    /// one of them gets it. Their networks do not matter, because local subnets do not overlap
    /// unless they are the same segment.
    pub(crate) fn set_requested(&self, addresses: BTreeSet<IpAddr>) {
        self.network.pools().set_requested(addresses.clone());
        self.state().requested = addresses;
    }

    /// Refuses what no start of a container could give it. As in Docker, a network that does not
    /// exist yet is no reason.
    pub(crate) fn check(&self, networking: &Networking) -> Result<(), HostError> {
        let mut ports = networking.ports.iter();
        (ports.try_for_each(host_ports::check)).map_err(HttpError::invalid)?;
        let (state, is_alone) = (self.state(), networking.endpoints.len() == 1);
        for config in &networking.endpoints {
            if let Some(record) = local_networks::find(&state.records, &config.network) {
                record.check(config, is_alone).map_err(refused)?;
            }
        }
        Ok(())
    }

    /// The identifier and the name of a local network, or of one that is assigned to this node.
    pub(crate) fn resolve(&self, reference: &str) -> Option<(String, String)> {
        if let Some(record) = local_networks::find(&self.state().records, reference) {
            return Some((record.id.clone(), record.name().to_owned()));
        }
        let assignments = Arc::clone(&self.network.assignments().borrow());
        let mut assigned = Vec::new();
        for item in assignments.values() {
            if let Assignment::Network(network) = item {
                assigned.push(network);
            }
        }
        let found = find_network_among(&assigned, reference).ok()?;
        Some((found.id.to_string(), found.spec.annotations.name.clone()))
    }

    /// The driver of the network with this identifier. One that this node no longer knows was the
    /// swarm's, and counts as an overlay network.
    pub(crate) fn driver(&self, id: &str) -> NetworkDriver {
        if let Some(local) = self.state().records.iter().find(|record| record.id == id) {
            return local.spec.driver.clone();
        }
        let assignments = Arc::clone(&self.network.assignments().borrow());
        let found = assignments.networks().find(|it| it.id.as_str() == id);
        found.map_or(NetworkDriver::Overlay, |it| it.spec.driver.clone())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

fn refused(refusal: Refusal) -> HostError {
    let (status, text) = match refusal {
        Refusal::Invalid(text) => (400, text),
        Refusal::Forbidden(text) => (403, text),
        taken @ Refusal::NameTaken(_) => (409, taken.to_string()),
    };
    HttpError::new(status, text).into()
}
