//! The name files of a task, and the table of its resolver.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use swarm_agent_core::{
    datapath::{self, NameChanges},
    worker::{has_resolver, uses_host_network},
};
use swarm_agent_executor::ContainerId;
use swarm_agent_net::dns::{NameTable, Servers};
use swarm_model::{
    assignments::{Assignment, AssignmentKey, Assignments},
    id::NetworkId,
    types::{Network, Task, addresses},
};

use super::Worker;
use crate::{
    network::names::{HostNames, NameFiles, Placement, name_table, update_names},
    state::LocalTask,
};

/// The files of a task whose hostname leads to the addresses `own`.
pub(super) fn files(host: HostNames, task: &Task, id: &ContainerId, own: &[IpAddr]) -> NameFiles {
    let spec = &task.spec.container;
    // Without a network the swarm has no names for the task, so it can ask its own servers.
    let asks_itself =
        task.attachments.is_empty() && Servers::of_task(&spec.dns.nameservers).is_some();
    let placement = Placement {
        on_host: uses_host_network(task),
        own,
        uses_resolver: has_resolver(task) && !asks_itself,
    };
    host.files(spec, id, placement)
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
    let chosen = chosen.flat_map(|it| {
        // Programs that bind to their hostname expect IPv4, unless the user has asked for more.
        addresses(
            it.address,
            it.ipv6
                .filter(|_| !is_ingress(&it.network))
                .map(|it| it.address),
        )
    });
    chosen.chain(local_address.map(IpAddr::V4)).collect()
}

/// The names that a task resolves.
pub(super) fn table(assignments: &Assignments, task: &Task, has_health_check: bool) -> NameTable {
    name_table(datapath::names(assignments, task, has_health_check))
}

impl Worker {
    /// Brings the table of every task up to these assignments.
    pub(super) fn follow_names(&mut self, in_service: &Assignments) {
        let before = std::mem::replace(&mut self.named, in_service.clone());
        if self.running.is_empty() {
            return;
        }
        let changes = NameChanges::between(&before, in_service);
        for (id, handle) in &mut self.running {
            let key = AssignmentKey::Task(id.clone());
            let Some(Assignment::Task(task)) = in_service.get(&key) else {
                continue; // should it come back, it is a new task to the changes
            };
            let is_checked = self.local.get(id).is_some_and(LocalTask::has_health_check);
            if handle.named_as_checked.replace(is_checked) == Some(is_checked)
                && let Some(changes) = &changes
                && let Some(part) = changes.of_task(task, is_checked)
            {
                update_names(&handle.names, changes, part);
            } else {
                handle.names.replace(table(in_service, task, is_checked));
            }
        }
        self.host.network.standby().note_changes();
    }
}

#[cfg(test)]
mod tests {
    use swarm_agent_net::dns::etc_files::ResolvConf;
    use swarm_model::types::{Attachment, NodeNetwork};

    use super::*;

    fn files(task: &Task) -> NameFiles {
        let host = HostNames {
            hostname: "h1".to_owned(),
            hosts: "127.0.0.1 localhost\n".to_owned(),
            resolv_conf: ResolvConf::parse("nameserver 192.0.2.1\nsearch example.org\n"),
        };
        super::files(host, task, &ContainerId::new("c1").unwrap(), &[])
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
