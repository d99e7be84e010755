//! `policy check`: reads the swarm's objects, and prints what [`Swarm::ways`] makes of them.

use std::net::IpAddr;

use ipnet::IpNet;
use swarm_api::bans::{self, BanList};
use swarm_api::network::NetworkResource;
use swarm_api::swarm::extensions::problem::{STATUS_PATH, Status};
use swarm_api::swarm::{node::Node, service::Service, task::Task};
use swarm_model::{
    labels::{
        policy::{
            DomainPattern, Ports,
            check::{End, Host, Swarm},
            split_ports,
        },
        table::NODE_ALLOW_LIST,
        traffic,
    },
    types::{AddressRange, NetworkDriver, Protocol},
};

use crate::{
    app::App,
    commands::common::policy_members::{member, segment},
    error::{CliError, Outcome},
    flags::Matches,
};

/// Fails unless there is a way on which packets pass.
pub(super) async fn check(app: &mut App, matches: &Matches) -> Outcome {
    let (source, given) = (&matches.args[0], &matches.args[1]);
    let invalid = |reason| CliError::refused(format!("invalid destination {given:?}: {reason}"));
    let (destination, mut ports) = split_ports(given).map_err(invalid)?;
    if let Ports::Range { protocol, .. } = &mut ports {
        protocol.get_or_insert(Protocol::Tcp);
    }
    let networks: Vec<NetworkResource> = app.client.get("/networks", &[]).await?;
    let services: Vec<Service> = app.client.get("/services", &[]).await?;
    let objects = Objects {
        swarm: Swarm {
            hosts: hosts(app).await?,
            services: services.iter().map(|it| member(it, &networks)).collect(),
            bans: bans(app).await?,
        },
        services,
        networks,
    };
    let from = objects.end(app, source).await?;
    let to = objects.end(app, destination).await?;
    let ways = objects.swarm.ways(&from, &to, ports);
    for way in &ways {
        app.say(format!("{}: {}", way.name, way.verdict))?;
    }
    let reason = match &ways[..] {
        all if all.iter().any(|way| way.is_open) => return Ok(()),
        [] => "they share no network, and no published port leads there",
        _ => "every path is denied",
    };
    Err(CliError::refused(format!(
        "{source} does not reach {given}: {reason}"
    )))
}

fn named(name: &str) -> Result<End, CliError> {
    let invalid = |reason| CliError::refused(format!("invalid name {name:?}: {reason}"));
    let pattern = DomainPattern::parse(name).map_err(invalid)?;
    let exact = pattern.exact().map(|it| End::Named(it.to_owned()));
    exact.ok_or_else(|| invalid("expected one name, and not a wildcard"))
}

/// An ingress address counts as one of its holder's.
async fn hosts(app: &App) -> Result<Vec<Host>, CliError> {
    let mut nodes: Vec<Node> = app.client.get("/nodes", &[]).await?;
    let status: Status = app.client.get(STATUS_PATH, &[]).await?;
    for (address, holder) in status.ingress_addresses {
        if let Some(node) = nodes
            .iter_mut()
            .find(|it| it.description.hostname == holder)
        {
            node.description.addresses.push(address);
        }
    }
    Ok(nodes.iter().map(host).collect())
}

/// The bans of the whole swarm.
async fn bans(app: &App) -> Result<Vec<AddressRange>, CliError> {
    let list: BanList = app.client.get(bans::PATH, &[]).await?;
    let shared = list.bans.iter().filter(|ban| ban.scope == "swarm");
    Ok(shared.filter_map(|ban| ban.address.parse().ok()).collect())
}

struct Objects {
    swarm: Swarm,
    services: Vec<Service>,
    networks: Vec<NetworkResource>,
}

impl Objects {
    /// A service, an address, a DNS name, `outside` or `nodes`.
    async fn end(&self, app: &App, name: &str) -> Result<End, CliError> {
        Ok(match (name, name.parse()) {
            (_, Ok(address)) => self.at(app, address).await?,
            ("outside", _) => End::Outside(None),
            ("nodes", _) => End::Node(None),
            _ if DomainPattern::is_meant(name) => named(name)?,
            _ => {
                let name = name.strip_prefix("service=").unwrap_or(name);
                let service = app.client.get(&format!("/services/{name}"), &[]).await?;
                End::Service(member(&service, &self.networks))
            }
        })
    }

    /// Who has an address. One of a network that no task and no service has is a container's.
    async fn at(&self, app: &App, address: IpAddr) -> Result<End, CliError> {
        if (self.swarm.hosts.iter()).any(|host| host.addresses.contains(&address)) {
            return Ok(End::Node(Some(address)));
        }
        let contains = |network: &&NetworkResource| {
            let mut pools = network.ipam.config.iter().flatten();
            NetworkDriver::from(network.driver.as_str()).has_veths()
                && pools.any(|it| {
                    it.subnet
                        .parse()
                        .is_ok_and(|it: IpNet| it.contains(&address))
                })
        };
        let networks: Vec<_> = self.networks.iter().filter(contains).collect();
        if networks.is_empty() {
            return Ok(End::Outside(Some(address)));
        }
        let is_it = |cidr: &String| cidr.parse().is_ok_and(|it: IpNet| it.addr() == address);
        let tasks: Vec<Task> = app.client.get("/tasks", &[]).await?;
        let has_it = |task: &&Task| {
            task.desired_state == "running"
                && (task.networks_attachments.iter()).any(|it| it.addresses.iter().any(is_it))
        };
        let task = tasks.iter().find(has_it);
        let owner = self.services.iter().find(|service| {
            task.is_some_and(|task| task.service_id == service.id)
                || (service.endpoint.virtual_ips.iter()).any(|vip| is_it(&vip.addr))
        });
        Ok(match owner {
            Some(service) => End::Service(member(service, &self.networks)),
            None if networks.iter().all(|it| it.ingress) => End::Node(None),
            None => End::Container(address, networks.into_iter().map(segment).collect()),
        })
    }
}

pub(super) fn host(node: &Node) -> Host {
    let description = &node.description;
    let addresses = description.addresses.iter().chain([&node.status.addr]);
    let list = description.engine.labels.get(NODE_ALLOW_LIST);
    let subnets = |list: &String| {
        let items = list.split(',');
        items.filter_map(|it| traffic::source(it).ok()).collect()
    };
    Host {
        addresses: addresses.filter_map(|it| it.parse().ok()).collect(),
        allow_list: list.map(subnets),
    }
}
