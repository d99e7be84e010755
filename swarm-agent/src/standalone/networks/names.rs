//! The names that a container resolves. As in Docker, the default network has none: a container
//! that is only there queries the host's servers itself, and finds its links in `/etc/hosts`.

use std::{
    cell::LazyCell,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use swarm_agent_core::datapath::{
    InterfaceSpec, NameChanges, NetworkNames, TaskNames,
    standalone::{Lease, Named, local_names, swarm_names},
};
use swarm_agent_net::dns::etc_files::ResolvConf;
use swarm_api::HttpError;
use swarm_model::{
    assignments::Assignments,
    local_networks::{BRIDGE_NETWORK, HOST_NETWORK},
    standalone::networking::Link,
};
use tracing::debug;

use super::{Connection, Networks, State, connect::is_on};
use crate::{
    inspect::containers::{self, ContainerName},
    network::names::{HostNames, Placement, name_table, update_names},
};

/// Whether containers find each other by name on the network of this lease.
fn has_names(lease: &Lease) -> bool {
    lease.interface.is_some() && lease.network_name != BRIDGE_NETWORK
}

/// The host's name servers that every container can query: IPv4 addresses beside the loopback.
fn reachable_servers(host: &ResolvConf) -> Vec<String> {
    let is_reachable = |text: &&String| text.parse().is_ok_and(|ip: Ipv4Addr| !ip.is_loopback());
    host.nameservers
        .iter()
        .filter(is_reachable)
        .cloned()
        .collect()
}

impl Networks {
    /// Whether the container queries 127.0.0.11: for names, or because only the host reaches the
    /// host's servers.
    pub(super) fn uses_resolver(&self, connection: &Connection) -> bool {
        let Connection { client, leases, .. } = connection;
        leases.iter().any(has_names)
            || (is_on(leases, BRIDGE_NETWORK)
                && client.spec.dns.nameservers.is_empty()
                && reachable_servers(&ResolvConf::read(&self.options.resolv_conf)).is_empty())
    }

    /// The text of `/etc/hosts` and `/etc/resolv.conf`. At a start its links must lead somewhere.
    pub(super) fn name_files(
        &self,
        state: &State,
        connection: &Connection,
        is_start: bool,
    ) -> Result<(String, String), HttpError> {
        let Connection { client, leases, .. } = connection;
        let mut host = HostNames::read(&self.hostname, &self.options.resolv_conf);
        let (mut spec, on_host) = (client.spec.clone(), is_on(leases, HOST_NETWORK));
        if !on_host {
            host.resolv_conf.nameservers = reachable_servers(&host.resolv_conf);
        }
        if !client.domain_name.is_empty() {
            spec.hostname = format!("{}.{}", hostname(connection), client.domain_name);
        }
        let on_default = leases.iter().filter(|it| it.network_name == BRIDGE_NETWORK);
        for link in on_default.flat_map(|lease| &lease.config.links) {
            match host_entry(state, link) {
                Some(entry) => spec.hosts.push(entry),
                None if is_start => {
                    return Err(HttpError::invalid(format!(
                        "Cannot link to a non running container: /{} AS /{}/{}; it must run on the default network",
                        link.container, client.name, link.alias
                    )));
                }
                None => {}
            }
        }
        let named = leases.iter().take(client.networking.endpoints.len());
        let interfaces = named.filter_map(|lease| lease.interface.as_ref());
        let own: Vec<IpAddr> = interfaces.flat_map(InterfaceSpec::addresses).collect();
        let placement = Placement {
            on_host,
            own: &own,
            uses_resolver: self.uses_resolver(connection),
        };
        let files = host.files(&spec, &client.id, placement);
        Ok((files.hosts, files.resolv_conf))
    }

    /// Gives new tables to the containers on the networks of the `changed` leases.
    pub(super) fn refresh_names(&self, state: &State, changed: &[Lease]) {
        let is_changed = |lease: &Lease| {
            has_names(lease) && changed.iter().any(|it| it.network_id == lease.network_id)
        };
        for connection in state.containers.values() {
            if connection.leases.iter().any(is_changed) {
                self.refresh_names_of(state, connection);
            }
        }
        let has_interface = |it: &&Connection| it.leases.iter().any(|it| it.interface.is_some());
        let connected = state.containers.values().filter(has_interface);
        let names = connected.map(|it| (it.client.id.as_str().to_owned(), it.client.name.clone()));
        self.network.plane().name_containers(names);
        if let Err(error) = containers::save(&self.options, &reported_names(state)) {
            debug!(%error, "cannot save the containers' names; reports show only their addresses");
        }
    }

    /// Gives one container a new table.
    pub(super) fn refresh_names_of(&self, state: &State, connection: &Connection) {
        let names = names_of(state, &state.assignments, connection);
        connection.names.replace(name_table(names));
        self.network.standby().note_changes();
    }

    /// Brings the tables of the containers on the swarm's networks up to these assignments.
    pub(super) fn update_swarm_names(&self, state: &mut State, latest: Arc<Assignments>) {
        let before = std::mem::replace(&mut state.assignments, latest);
        let changes = LazyCell::new(|| NameChanges::between(&before, &state.assignments));
        let is_on_swarm = |it: &&Connection| it.leases.iter().any(|it| it.swarm_network.is_some());
        for connection in state.containers.values().filter(is_on_swarm) {
            // A link gives records a further name, which the changes do not know.
            let has_links = (connection.leases.iter()).any(|it| !it.config.links.is_empty());
            if let Some(changes) = changes.as_ref().filter(|_| !has_links) {
                let part = names_of(state, changes.holders(), connection);
                update_names(&connection.names, changes, part);
                self.network.standby().note_changes();
            } else {
                self.refresh_names_of(state, connection);
            }
        }
    }
}

fn names_of(state: &State, assignments: &Assignments, connection: &Connection) -> TaskNames {
    let leases = connection.leases.iter().filter(|lease| has_names(lease));
    TaskNames {
        networks: leases.map(|it| names_on(state, assignments, it)).collect(),
        ..TaskNames::default()
    }
}

/// The containers on local networks, for `flows`, `drops` and `trace`.
fn reported_names(state: &State) -> Vec<ContainerName> {
    let mut names = Vec::new();
    for Connection { client, leases, .. } in state.containers.values() {
        let interfaces = leases.iter().filter_map(|lease| lease.interface.as_ref());
        for interface in interfaces.filter(|interface| interface.network.is_none()) {
            let vni = interface.standalone.as_ref().map(|settings| settings.vni);
            names.extend(interface.addresses().filter_map(|address| {
                Some(ContainerName {
                    vni: vni?,
                    address,
                    name: client.name.clone(),
                })
            }));
        }
    }
    names
}

/// The names that the holder of a lease resolves on its network.
fn names_on(state: &State, assignments: &Assignments, own: &Lease) -> NetworkNames {
    let members = state.containers.values().filter_map(|other| {
        let mut leases = other.leases.iter();
        Some(Named {
            name: &other.client.name,
            short_id: other.client.id.short(),
            hostname: &other.client.spec.hostname,
            lease: leases.find(|lease| lease.network_id == own.network_id)?,
        })
    });
    swarm_names(own, assignments).unwrap_or_else(|| local_names(own, members))
}

fn hostname(Connection { client, .. }: &Connection) -> &str {
    match client.spec.hostname.as_str() {
        "" => client.id.short(),
        given => given,
    }
}

/// The line of `/etc/hosts` for a link on the default network.
fn host_entry(state: &State, link: &Link) -> Option<String> {
    let reference = link.container.trim_start_matches('/');
    let all = || state.containers.values();
    let target = (all().find(|it| it.client.name == reference))
        .or_else(|| all().find(|it| it.client.id.as_str().starts_with(reference)))?;
    let lease = (target.leases.iter()).find(|it| it.network_name == BRIDGE_NETWORK)?;
    let (address, alias, name) = (lease.address()?, &link.alias, &target.client.name);
    Some(format!("{address} {alias} {} {name}", hostname(target)))
}
