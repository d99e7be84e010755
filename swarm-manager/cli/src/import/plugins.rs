//! The network, IPAM, log and secret plugins of Docker's objects. None is installed by an import.

use std::collections::BTreeMap;

use swarm_api::network::{DEFAULT_IPAM, NetworkResource};
use swarm_api::swarm::node::Node;
use swarm_model::logs;
use swarm_model::types::{LogDriver, NetworkDriver, is_plugin_named};

use super::service::Candidate;
use super::world::{Engine, World};

/// Whether a node lists a plugin of a kind such as `Volume`.
pub(super) fn has_plugin(node: &Node, kind: &str, name: &str) -> bool {
    let mut plugins = node.description.engine.plugins.iter();
    plugins.any(|it| it.kind == kind && is_plugin_named(&it.name, name))
}

fn network_plugin(network: &NetworkResource) -> Option<&str> {
    let driver = network.driver.as_str();
    NetworkDriver::from(driver).plugin().map(|_| driver)
}

fn ipam_plugin(network: &NetworkResource) -> Option<&str> {
    Some(network.ipam.driver.as_str()).filter(|it| !["", DEFAULT_IPAM].contains(it))
}

/// Whether two networks have the same driver and the same IPAM driver.
pub(super) fn have_same_drivers(one: &NetworkResource, other: &NetworkResource) -> bool {
    let [ipam, other_ipam] = [one, other].map(|it| ipam_plugin(it).unwrap_or_default());
    is_plugin_named(&one.driver, &other.driver) && is_plugin_named(ipam, other_ipam)
}

/// Refuses a network whose plugin is missing on the node that would create it.
pub(super) fn check_network(network: &NetworkResource, world: &World) -> Result<(), String> {
    let (Some(plugin), Some(here)) = (network_plugin(network), world.hosts.first()) else {
        return Ok(());
    };
    if (world.own.node(&here.id)).is_some_and(|node| has_plugin(node, "Network", plugin)) {
        return Ok(());
    }
    let node = &here.name;
    Err(format!(
        "it needs the plugin {plugin}, which this swarm lacks on {node}"
    ))
}

/// The options that the user gave to a plugin with global scope. Docker lists a network with the
/// plugin's reply in their place, and shows them only in its tasks. For a plugin with local scope
/// it lists no subnet, and passes no options to the nodes.
pub(super) fn given_options<'a>(
    network: &NetworkResource,
    docker: &'a Engine,
) -> Option<&'a BTreeMap<String, String>> {
    let has_subnet = network.ipam.config.iter().flatten().next().is_some();
    network_plugin(network).filter(|_| has_subnet)?;
    let mut attachments = docker.tasks.iter().flat_map(|it| &it.networks_attachments);
    let found = attachments.find(|it| it.network.id == network.id)?;
    Some(&found.network.spec.driver_configuration.options)
}

/// Refuses a service if no node of ours has the plugins of its networks and its log driver.
pub(super) fn check_service(service: &mut Candidate, world: &World) {
    let networks = (service.networks()).filter_map(|name| world.docker.network(name));
    let mut wanted: Vec<_> = networks
        .filter_map(|it| Some(("Network", network_plugin(it)?)))
        .collect();
    let driver = (service.spec.task_template.log_driver.as_ref()).map(|it| LogDriver {
        name: it.name.clone(),
        ..LogDriver::default()
    });
    let log = driver.as_ref().and_then(logs::driver::plugin);
    wanted.extend(log.map(|name| ("Log", name)));
    let has_all = |node: &Node| (wanted.iter()).all(|(kind, name)| has_plugin(node, kind, name));
    if wanted.is_empty() {
        return;
    }
    let names: Vec<_> = wanted.iter().map(|(_, name)| *name).collect();
    let names = names.join(" and the plugin ");
    if !world.own.nodes.iter().any(has_all) {
        (service.refusals).push(format!(
            "it needs the plugin {names}, which no node of this swarm has"
        ));
        return;
    }
    for host in (service.record.nodes.iter()).filter_map(|id| world.host(id)) {
        if !world.own.node(&host.id).is_some_and(has_all) {
            let node = &host.name;
            (service.refusals).push(format!(
                "it needs the plugin {names}, which this swarm lacks on {node}"
            ));
        }
    }
}

/// The plugins that only managers call. Nodes do not list them, so they cannot be checked.
pub(super) fn notes(docker: &Engine) -> impl Iterator<Item = String> {
    let networks = docker.networks.iter().filter_map(|it| {
        let (name, plugin) = (&it.name, ipam_plugin(it)?);
        Some(format!(
            "network {name}: every manager needs the IPAM plugin {plugin}, which must grant the subnet to both swarms"
        ))
    });
    let secrets = docker.secrets.iter().filter_map(|it| {
        let (name, plugin) = (&it.spec.name, &it.spec.driver.as_ref()?.name);
        Some(format!(
            "secret {name}: every manager needs the plugin {plugin}"
        ))
    });
    networks.chain(secrets)
}
