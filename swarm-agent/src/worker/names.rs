//! Everything that a task resolves names with: its hostname, `/etc/hosts`, `/etc/resolv.conf`, and
//! the table of its resolver.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::{IpAddr, Ipv4Addr},
    path::Path,
};

use swarm_agent_executor::ContainerId;
use swarm_agent_net::dns::{
    NameTable, NetworkNames, Servers,
    etc_files::{self, ResolvConf},
};
use swarm_core::{
    allocator::LocalNetwork,
    datapath,
    dispatch::Assignments,
    id::NetworkId,
    model::{HOST_GATEWAY, Network, Task},
    worker::{has_resolver, uses_host_network},
};

/// What the host's own processes go by.
#[derive(Clone, Debug, Default)]
pub(super) struct HostNames {
    pub(super) hostname: String,
    /// Text of `/etc/hosts`.
    pub(super) hosts: String,
    pub(super) resolv_conf: ResolvConf,
}

/// The text of a container's three files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NameFiles {
    pub(crate) hostname: String,
    pub(crate) hosts: String,
    pub(crate) resolv_conf: String,
}

impl HostNames {
    /// A file that is not there is empty for the host as well.
    pub(super) fn read(hostname: &str, resolv_conf: &Path) -> Self {
        Self {
            hostname: hostname.to_owned(),
            hosts: fs::read_to_string("/etc/hosts").unwrap_or_default(),
            resolv_conf: ResolvConf::read(resolv_conf),
        }
    }

    /// The files of a task whose hostname leads to the addresses `own`.
    pub(super) fn files(self, task: &Task, id: &ContainerId, own: &[IpAddr]) -> NameFiles {
        let spec = &task.spec.container;
        let on_host = uses_host_network(task);
        let hostname = match spec.hostname.as_str() {
            "" if on_host => self.hostname,
            "" => id.short().to_owned(),
            given => given.to_owned(),
        };
        let hosts = if on_host {
            // The first line with a name wins.
            etc_files::host_lines(&extra_hosts(&spec.hosts, Ipv4Addr::LOCALHOST)) + &self.hosts
        } else {
            let gateway = LocalNetwork::DEFAULT.gateway;
            etc_files::hosts(&hostname, own, &extra_hosts(&spec.hosts, gateway))
        };
        let dns = &spec.dns;
        let mut resolv_conf =
            self.resolv_conf
                .overridden(&dns.nameservers, &dns.search, &dns.options);
        // Without a network the swarm has no names for the task, so it can ask its own servers.
        let asks_itself =
            task.attachments.is_empty() && Servers::of_task(&dns.nameservers).is_some();
        if has_resolver(task) && !asks_itself {
            resolv_conf = resolv_conf.through_resolver();
        }
        NameFiles {
            hostname,
            hosts,
            resolv_conf: resolv_conf.to_string(),
        }
    }
}

/// The addresses of a task's hostname. Peers cannot reach the one on the ingress network, so it
/// counts only if there is no other.
pub(super) fn own_addresses(
    task: &Task,
    networks: &BTreeMap<NetworkId, Network>,
    local_address: Option<Ipv4Addr>,
) -> Vec<IpAddr> {
    let is_ingress = |id| networks.get(id).is_some_and(|found| found.spec.ingress);
    let all = task.attachments.iter();
    let has_others = all.clone().any(|attached| !is_ingress(&attached.network));
    let chosen = all.filter(|attached| !has_others || !is_ingress(&attached.network));
    let chosen = chosen.map(|attached| attached.address).chain(local_address);
    chosen.map(IpAddr::V4).collect()
}

/// The `--host` entries, `address name...`, as pairs. Managers of 0.2.0 accepted any text.
fn extra_hosts(entries: &[String], host: Ipv4Addr) -> Vec<(IpAddr, String)> {
    let pair = |entry: &String| {
        let (address, names) = entry.trim().split_once(char::is_whitespace)?;
        let address = match address {
            HOST_GATEWAY => host.into(),
            other => other.parse().ok()?,
        };
        Some((address, names.to_owned()))
    };
    entries.iter().filter_map(pair).collect()
}

/// The names that a task resolves.
pub(super) fn table(assignments: &Assignments, task: &Task, has_health_check: bool) -> NameTable {
    let names = datapath::names(assignments, task, has_health_check);
    let networks = names.networks.into_iter().map(|view| NetworkNames {
        network: view.network,
        names: records(view.names),
        reverse: view
            .reverse
            .into_iter()
            .map(|(address, name)| (address.into(), name))
            .collect(),
    });
    NameTable {
        preferred: records(names.preferred),
        networks: networks.collect(),
    }
}

fn records(records: BTreeMap<String, BTreeSet<Ipv4Addr>>) -> BTreeMap<String, Vec<IpAddr>> {
    let widened = |addresses: BTreeSet<Ipv4Addr>| addresses.into_iter().map(IpAddr::V4).collect();
    let all = records.into_iter();
    all.map(|(name, addresses)| (name, widened(addresses)))
        .collect()
}

#[cfg(test)]
mod tests {
    use swarm_core::model::{Attachment, NodeNetwork};

    use super::*;

    fn files(task: &Task) -> NameFiles {
        let host = HostNames {
            hostname: "h1".to_owned(),
            hosts: "127.0.0.1 localhost\n".to_owned(),
            resolv_conf: ResolvConf::parse("nameserver 192.0.2.1\nsearch example.org\n"),
        };
        host.files(task, &ContainerId::new("c1").unwrap(), &[])
    }

    fn with_hosts() -> Task {
        let mut task = Task::default();
        let entries = ["192.0.2.7 db sql", "host-gateway node", "no-address x"];
        task.spec.container.hosts = entries.map(String::from).into();
        task
    }

    #[test]
    fn a_task_on_the_hosts_network_has_the_hosts_names() {
        let mut task = with_hosts();
        task.spec.node_network = Some(NodeNetwork::Host);
        let expected = NameFiles {
            hostname: "h1".to_owned(),
            hosts: "192.0.2.7\tdb sql\n127.0.0.1\tnode\n127.0.0.1 localhost\n".to_owned(),
            resolv_conf: "nameserver 192.0.2.1\nsearch example.org\n".to_owned(),
        };
        assert_eq!(files(&task), expected);
    }

    #[test]
    fn host_gateway_becomes_the_address_of_the_node() {
        let found = files(&with_hosts());
        assert_eq!(found.hostname, "c1");
        let end = "192.0.2.7\tdb sql\n172.17.0.1\tnode\n";
        assert!(found.hosts.ends_with(end), "{}", found.hosts);
    }

    #[test]
    fn only_a_task_without_a_network_asks_its_own_servers_directly() {
        const RESOLVER: &str = "nameserver 127.0.0.11\nsearch example.org\noptions ndots:0\n";
        let mut task = Task::default();
        assert_eq!(files(&task).resolv_conf, RESOLVER);
        task.spec.container.dns.nameservers = vec!["192.0.2.9".to_owned()];
        let direct = "nameserver 192.0.2.9\nsearch example.org\n";
        assert_eq!(files(&task).resolv_conf, direct);
        task.attachments.push(Attachment::default());
        assert_eq!(files(&task).resolv_conf, RESOLVER);
    }
}
