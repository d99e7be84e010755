//! The order in which a stack's services hand their ports to each other. The leader judges whether a
//! port is free.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::swarm::endpoint::PortConfig;
use swarm_api::swarm::service::Service;
use swarm_api::swarm::service_spec::ServiceSpec;

use crate::compose::{Planned, Stack};

pub(super) fn wanted(spec: &ServiceSpec) -> &[PortConfig] {
    spec.endpoint_spec.as_ref().map_or(&[], |it| &it.ports)
}

/// The published number, and whether it is one of UDP.
pub(super) fn number(port: &PortConfig) -> (u32, bool) {
    (port.published_port, port.protocol == "udp")
}

/// The services that publish each port, and whether in host mode.
#[derive(Default)]
pub(super) struct Holders<'a>(BTreeMap<(u32, bool), BTreeSet<(&'a str, bool)>>);

impl<'a> Holders<'a> {
    pub(super) fn of(services: impl IntoIterator<Item = &'a Service>) -> Self {
        let mut holders = Self::default();
        for service in services {
            let ports = wanted(&service.spec).iter().chain(&service.endpoint.ports);
            for port in ports.filter(|port| port.published_port != 0) {
                let holder = (service.spec.name.as_str(), port.publish_mode == "host");
                holders.0.entry(number(port)).or_default().insert(holder);
            }
        }
        holders
    }

    /// The services that keep another one from publishing a port. Several can publish one in host
    /// mode.
    pub(super) fn clashing(&self, port: &PortConfig) -> impl Iterator<Item = &'a str> {
        let on_host = port.publish_mode == "host";
        let holders = self.0.get(&number(port)).into_iter().flatten();
        holders.filter(move |it| !(on_host && it.1)).map(|it| it.0)
    }
}

/// Puts each service after those that give up a port that it needs, and keeps it after those that it
/// waits for. Fails if there is no such order.
pub(super) fn order(
    stack: &Stack,
    services: &mut Vec<Planned<ServiceSpec>>,
    holders: &Holders<'_>,
) -> Result<(), String> {
    let mut done = BTreeSet::new();
    let mut waiting = std::mem::take(services);
    while !waiting.is_empty() {
        let before = waiting.len();
        for service in std::mem::take(&mut waiting) {
            let is_put_off = |key: &&str| waiting.iter().any(|it| it.key == *key);
            let waits = stack.awaited(&service.spec.labels).iter().any(is_put_off);
            if waits || port_conflict(&service.spec, holders, &done).is_some() {
                waiting.push(service);
            } else {
                done.insert(service.spec.name.clone());
                services.push(service);
            }
        }
        if waiting.len() == before {
            return Err(exchange(stack, &waiting, holders, &done));
        }
    }
    Ok(())
}

/// A port of a service that another one holds, which is not among those that have been `done`.
pub(super) fn port_conflict<'a>(
    spec: &ServiceSpec,
    holders: &Holders<'a>,
    done: &BTreeSet<String>,
) -> Option<(u32, &'a str)> {
    wanted(spec).iter().find_map(|port| {
        let mut others = holders.clashing(port);
        let holder = others.find(|name| *name != spec.name && !done.contains(*name))?;
        Some((port.published_port, holder))
    })
}

/// Returns the refusal of services that wait for each other's ports.
fn exchange(
    stack: &Stack,
    waiting: &[Planned<ServiceSpec>],
    holders: &Holders<'_>,
    done: &BTreeSet<String>,
) -> String {
    let conflicts = waiting.iter().filter_map(|service| {
        let (port, holder) = port_conflict(&service.spec, holders, done)?;
        Some((&service.key, port, holder))
    });

    let refusal = conflicts.min().map(|(key, port, holder)| {
        let text = format!(
            "port '{port}' is already in use by service '{holder}': services cannot exchange ports in one step, so deploy one of them without its port first"
        );
        stack.refusal(&["services", key, "ports"], &text)
    });
    refusal.unwrap_or_default()
}
