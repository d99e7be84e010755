//! The ports of services. A range stays one item until the ports of the whole stack have been
//! counted.

use std::collections::BTreeSet;
use std::net::IpAddr;

use swarm_api::swarm::endpoint::PortConfig;
use swarm_model::labels::traffic::{LOOPBACK, port_label};
use swarm_model::types::Labels;

use super::limits;
use super::node::{Node, Problem};
use crate::values::publish::{self, Ranges};

/// The ports of an item in the long form. None if it has variables that are not replaced.
fn ranges(item: &Node) -> Option<Ranges> {
    let given = |field, default: &str| {
        let text = Some(item.field(field)).filter(|text| !text.is_empty());
        text.unwrap_or_else(|| default.to_owned())
    };
    Some(Ranges {
        targets: publish::range(&item.field("target"))?,
        published: publish::range(&given("published", "0"))?,
        protocol: given("protocol", "tcp"),
        mode: given("mode", "ingress"),
    })
}

/// An item for each port of a range.
fn singles(item: &Node, ports: impl Iterator<Item = PortConfig>) -> Vec<Node> {
    let single = |port: PortConfig| {
        let mut single = item.clone();
        single.set("target", item.scalar(port.target_port));
        single.set("published", item.scalar(port.published_port));
        single
    };
    ports.map(single).collect()
}

/// Checks the ranges and their sum, and lets the ports of later files replace those of earlier
/// ones.
pub(super) fn settle(root: &mut Node) -> Result<(), Problem> {
    let mut count = 0;
    for (name, service) in root.members("services") {
        let items = service.items("ports").iter().filter(|it| !it.is_null());
        for (index, item) in items.enumerate() {
            let Some(ranges) = ranges(item) else { continue };
            count += ranges.count();
            let text = if !ranges.is_paired() {
                "the ranges of published and target ports differ in length".to_owned()
            } else if count > limits::PORTS {
                let limit = limits::PORTS;
                format!("the stack publishes too many ports: the limit is {limit}")
            } else {
                continue;
            };
            let problem = item.problem(text).within(index);
            return Err(problem.at(&["services", name, "ports"]));
        }
    }
    for (_, service) in root.members_mut("services") {
        let items = service.get_mut("ports").and_then(Node::list_mut);
        if let Some(items) = items.filter(|items| items.iter().any(Node::is_null)) {
            *items = merged(items);
        }
    }
    Ok(())
}

/// The items that no later layer replaces. Nulls separate the layers.
fn merged(items: &[Node]) -> Vec<Node> {
    // A port whose number the swarm chooses is known by its target and mode.
    let identity = |port: &PortConfig| {
        let own = (port.target_port, port.publish_mode == "host");
        let own = (port.published_port == 0).then_some(own);
        (port.protocol.clone(), port.published_port, own)
    };
    let (mut taken, mut layers) = (BTreeSet::new(), Vec::new());
    for layer in items.rsplit(Node::is_null) {
        let (mut kept, mut added) = (Vec::new(), Vec::new());
        for item in layer {
            let ports = ranges(item).map_or_default(|it| it.ports());
            added.extend(ports.iter().map(identity));
            let is_free = |port: &PortConfig| !taken.contains(&identity(port));
            if ports.iter().all(is_free) {
                kept.push(item.clone());
            } else {
                kept.extend(singles(item, ports.into_iter().filter(is_free)));
            }
        }
        taken.extend(added);
        layers.push(kept);
    }
    layers.into_iter().rev().flatten().collect()
}

/// Replaces the ranges of a service by their ports, because Docker's client reads no range in the
/// long form.
pub(super) fn expand(service: &mut Node) {
    let expanded = |item: &Node| match ranges(item) {
        Some(ranges) if ranges.count() > 1 => singles(item, ranges.ports().into_iter()),
        Some(_) | None => vec![item.clone()],
    };
    if let Some(items) = service.get_mut("ports").and_then(Node::list_mut) {
        *items = items.iter().flat_map(expanded).collect();
    }
}

/// The ports of a service as the Engine API takes them.
pub(super) fn of(service: &Node) -> Vec<PortConfig> {
    let mut all = Vec::new();
    for item in service.items("ports") {
        let name = item.field("name");
        let ports = ranges(item).into_iter().flat_map(|ranges| ranges.ports());
        all.extend(ports.map(|port| PortConfig {
            name: name.clone(),
            ..port
        }));
    }
    all.sort_by_key(|port| (port.published_port, port.target_port));
    // A file may name a port once for each IP family.
    all.dedup_by(|port, earlier| port == earlier && port.published_port != 0);
    all
}

/// The numbers and protocols that an item publishes.
pub(super) fn published(item: &Node) -> Vec<(u32, String)> {
    let ports = ranges(item).into_iter().flat_map(|ranges| ranges.ports());
    ports
        .map(|port| (port.published_port, port.protocol))
        .collect()
}

/// Whether a port is published on the loopback interface alone.
pub(super) fn is_on_loopback(port: &Node) -> bool {
    host_ip(port).is_some_and(|address| address.is_loopback())
}

/// The address of an item, if it has a valid one.
pub(super) fn host_ip(port: &Node) -> Option<IpAddr> {
    let address: IpAddr = port
        .field("host_ip")
        .trim_matches(['[', ']'])
        .parse()
        .ok()?;
    Some(address.to_canonical())
}

/// The allow lists that keep a service's loopback ports from all other machines.
pub(super) fn loopback_lists(service: &Node) -> Labels {
    let items = service.items("ports").iter();
    let (loopback, others): (Vec<_>, Vec<_>) = items.partition(|item| is_on_loopback(item));
    if loopback.is_empty() {
        return Labels::new();
    }

    let open: BTreeSet<_> = others.into_iter().flat_map(published).collect();
    let closed = loopback.into_iter().flat_map(published);
    closed
        .filter(|port| !open.contains(port))
        .map(|(number, protocol)| (port_label(number, &protocol), LOOPBACK.to_owned()))
        .collect()
}
