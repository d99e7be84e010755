//! The addresses and ports behind the names in the filter of a trace or capture.

use std::{collections::BTreeSet, net::IpAddr};

use swarm_abi::Addr;
use swarm_model::{assignments::Assignment, id::SHORT_ID_LEN};

use super::names::{Names, PortSet};

/// One side of the selected packets. Empty for all.
#[derive(Debug, Default)]
pub(crate) struct Side {
    /// The addresses of a service, task or container, or a single address.
    pub(crate) addresses: BTreeSet<Addr>,
    /// A service's published ports. A packet for a task on another node has only these.
    pub(crate) ports: PortSet,
}

impl Side {
    pub(crate) fn is_any(&self) -> bool {
        self.addresses.is_empty() && self.ports.is_empty()
    }
}

impl Names {
    /// The VIPs and published ports of a service, and the addresses of its tasks.
    pub(crate) fn service_side(&self, service: &str) -> Side {
        let vips = self.services.iter().filter(|(_, on)| on.service == service);
        let tasks = self.task_addresses(|container| container.split('.').next() == Some(service));
        Side {
            addresses: vips.map(|(key, _)| key.1).chain(tasks).collect(),
            ports: self.published(service).cloned().unwrap_or_default(),
        }
    }

    /// The side for an address, for the name of a service, task or container, or for a task's ID.
    pub(crate) fn side(&self, name: &str) -> Side {
        let mut side = self.service_side(name);
        let is_task = |(task, id): (&str, &str)| {
            task == name || (name.len() >= SHORT_ID_LEN && id.starts_with(name))
        };
        let is_named =
            |container: &str| container == name || container.rsplit_once('.').is_some_and(is_task);
        let containers = self.tasks.iter().filter(|(_, it)| *it == name);
        side.addresses.extend(containers.map(|(key, _)| key.1));
        side.addresses.extend(self.task_addresses(is_named));
        side.addresses
            .extend(name.parse::<IpAddr>().map(Addr::from));
        side
    }

    /// The addresses of the tasks whose container's name, `service.slot.id`, is selected.
    fn task_addresses(&self, is_selected: impl Fn(&str) -> bool) -> Vec<Addr> {
        let on_overlays = self.endpoints.iter().filter(|(_, it)| {
            it.service.is_some() && it.names.first().is_some_and(|name| is_selected(name))
        });
        let local = self.assigned.values().filter_map(|item| {
            let Assignment::Task(task) = item else {
                return None;
            };
            let address = self.local_tasks.get(&task.id)?.local_address?;
            // The address of a task that has ended may be another's by now.
            let is_live = !task.status.state.is_terminal();
            (is_live && is_selected(&task.container_name())).then(|| Addr::from(address))
        });
        on_overlays.map(|(key, _)| key.1).chain(local).collect()
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::{
        assignments::{EndpointInfo, ServiceInfo, key_of},
        id::ServiceId,
        types::{Attachment, Network, NetworkAllocation, Task},
    };

    use super::*;
    use crate::state::LocalTask;

    fn names() -> Names {
        let endpoint = |last, name: &str, is_task: bool| {
            Assignment::Endpoint(EndpointInfo {
                address: [10, 0, 0, last].into(),
                names: vec![name.to_owned()],
                service: is_task.then(ServiceId::default),
                ..EndpointInfo::default()
            })
        };
        let mut task = Task {
            slot: 1,
            ..Task::default()
        };
        task.service_annotations.name = "job".to_owned();
        let items = [
            Assignment::Network(Network {
                allocation: Some(NetworkAllocation::default()),
                ..Network::default()
            }),
            Assignment::Service(ServiceInfo {
                name: "web".to_owned(),
                virtual_ips: vec![Attachment {
                    address: [10, 0, 0, 2].into(),
                    ..Attachment::default()
                }],
                ..ServiceInfo::default()
            }),
            endpoint(3, "web.1.bqqj5lk3tbps4j0y9m79vtsjg", true),
            endpoint(4, "web.2.w3k8s0n4q1yfzb6d2h7m5c9ex", true),
            endpoint(5, "tool", false),
            endpoint(6, "web.example.org", false),
            Assignment::Task(task.clone()),
        ];
        let mut names = Names::of(&items.into_iter().map(|it| (key_of(&it), it)).collect());
        let local = LocalTask {
            local_address: Some([172, 17, 0, 7].into()),
            ..LocalTask::new(String::new())
        };
        names.local_tasks.insert(task.id, local);
        names
    }

    #[test]
    fn every_kind_of_name_has_its_addresses_and_no_others() {
        let names = names();
        for (name, expected) in [
            ("web", &[2, 3, 4][..]),
            ("web.1", &[3]),
            ("web.1.bqqj5lk3tbps4j0y9m79vtsjg", &[3]),
            ("w3k8s0n4q1yf", &[4]),
            ("w", &[]),
            ("tool", &[5]),
            ("web.example.org", &[6]),
            ("job", &[7]),
            ("job.1", &[7]),
            ("192.0.2.8", &[8]),
        ] {
            let found = names.side(name).addresses.into_iter();
            let found: Vec<_> = found.map(|it| it.v4_octets()[3]).collect();
            assert_eq!(found, expected, "{name}");
        }
        assert!(names.service_side("tool").addresses.is_empty());
    }
}
