//! The names of standalone containers on a user-defined network.

use alloc::{format, string::String};

use swarm_model::assignments::Assignments;

use super::Lease;
use crate::datapath::names::{NetworkNames, standalone_names};

/// A container on a network.
#[derive(Clone, Copy, Debug)]
pub struct Named<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its short identifier.
    pub short_id: &'a str,
    /// Its host name; empty if that is the short identifier.
    pub hostname: &'a str,
    /// Its place on the network.
    pub lease: &'a Lease,
}

/// The names that a container with the lease `own` resolves on that network. `members` are all
/// containers there. A link is a private name for another name, which may come and go.
pub fn local_names<'a>(own: &Lease, members: impl Iterator<Item = Named<'a>>) -> NetworkNames {
    let mut found = NetworkNames {
        network: own.network_name.clone(),
        ..NetworkNames::default()
    };
    for member in members {
        let Some(interface) = &member.lease.interface else {
            continue;
        };
        let aliases = member.lease.config.aliases.iter().map(String::as_str);
        let names = [member.name, member.short_id, member.hostname].into_iter();
        for name in names.chain(aliases).filter(|name| !name.is_empty()) {
            let addresses = found.names.entry(name.to_ascii_lowercase()).or_default();
            addresses.extend(interface.addresses());
        }
        let qualified = format!("{}.{}", member.name, own.network_name);
        found
            .reverse
            .extend(interface.addresses().map(|it| (it, qualified.clone())));
    }
    with_links(own, found)
}

/// The same on an attachable network whose addresses the managers allocate.
pub fn swarm_names(own: &Lease, assignments: &Assignments) -> Option<NetworkNames> {
    let network = own.swarm_network.as_ref();
    let network = network.filter(|it| !it.spec.is_configured_by_nodes())?;
    Some(with_links(own, standalone_names(assignments, network)))
}

fn with_links(own: &Lease, mut found: NetworkNames) -> NetworkNames {
    for link in &own.config.links {
        let target = link.container.trim_start_matches('/').to_ascii_lowercase();
        if let Some(addresses) = found.names.get(&target).cloned() {
            (found.names).insert(link.alias.to_ascii_lowercase(), addresses);
        }
    }
    found
}
