//! Checks whether a node can take a task, in SwarmKit's order. The first failed check is the
//! reason.

use alloc::{string::String, vec::Vec};

use swarm_model::{
    constraint::Constraint,
    devices::{HostAccess, Refusal},
    id::ServiceId,
    store::Draft,
    types::{Drivers, GenericResource, Node, Platform, PortConfig, Resources, Task},
};

use super::{explain::Reason, overlap::Quantity, placements::Usage};

/// The requirements of a task, prepared once to check many nodes.
pub(super) struct Filters {
    service: ServiceId,
    constraints: Vec<Constraint>,
    reservations: Resources,
    generic: Vec<GenericResource>,
    access: HostAccess,
    plugins: Drivers,
    platforms: Vec<Platform>,
    image_platform: Option<Platform>,
    host_ports: Vec<PortConfig>,
    max_replicas: u64,
}

/// The plugins that a task needs. Every node has the built-in drivers.
fn plugins(task: &Task, draft: &Draft<'_>) -> Drivers {
    let container = &task.spec.container;
    Drivers {
        log: (task.log_driver.iter())
            .filter_map(swarm_model::logs::driver::plugin)
            .map(String::from)
            .collect(),
        network: (task.spec.networks.iter())
            .filter_map(|wanted| draft.network(&wanted.network)?.spec.driver.plugin())
            .map(String::from)
            .collect(),
        volume: container.volume_plugins().map(String::from).collect(),
    }
}

fn generic_resources(node: &Node) -> &[GenericResource] {
    (node.description.as_ref()).map_or(&[], |it| it.generic_resources.as_slice())
}

fn missing_devices(node: &Node) -> &[String] {
    (node.description.as_ref()).map_or(&[], |it| it.devices.missing.as_slice())
}

impl Filters {
    pub(super) fn new(task: &Task, draft: &Draft<'_>) -> Self {
        let placement = &task.spec.placement;
        Self {
            service: task.service.clone(),
            constraints: Constraint::parse_all(&placement.constraints),
            reservations: task.spec.resources.reservations,
            generic: task.spec.resources.generic_reservations.clone(),
            access: HostAccess::of(&task.spec.container),
            plugins: plugins(task, draft),
            platforms: placement.platforms.clone(),
            image_platform: task.spec.local_image.as_ref().map(|it| it.platform.clone()),
            host_ports: super::placements::host_ports(task).cloned().collect(),
            max_replicas: placement.max_replicas,
        }
    }

    /// Checks a node.
    pub(super) fn check(&self, node: &Node, usage: &Usage) -> Result<(), Reason> {
        let devices = self.lacks_devices(node, usage);
        let checks = [
            (Reason::NotReady, node.accepts_tasks()),
            (Reason::Resources, self.fits(node, usage)),
            (Reason::Plugin, self.has_plugins(node)),
            (
                Reason::Constraints,
                self.constraints.iter().all(|wanted| wanted.matches(node)),
            ),
            (devices.unwrap_or(Reason::DeviceMissing), devices.is_none()),
            (Reason::Platform, self.runs_on(node)),
            (Reason::HostPort, self.ports_free(usage)),
            (Reason::MaxReplicas, self.below_limit(usage)),
        ];
        match checks.into_iter().find(|(_reason, passed)| !passed) {
            None => Ok(()),
            Some((reason, _passed)) => Err(reason),
        }
    }

    /// Whether the node's other tasks leave the task its resources and ports.
    pub(super) fn has_room(&self, node: &Node, usage: &Usage) -> bool {
        self.fits(node, usage) && self.ports_free(usage)
    }

    /// The user-defined resources that the task gets on this node. `None` if too few are left.
    pub(super) fn generic(&self, node: &Node, usage: &Usage) -> Option<Vec<GenericResource>> {
        let missing = missing_devices(node);
        if missing.is_empty() {
            return usage
                .claimed
                .choose(&self.generic, generic_resources(node), &usage.overlap);
        }
        let mut present = generic_resources(node).to_vec();
        let is_missing = |name: &str| missing.iter().any(|it| it == name);
        present.retain(|item| !item.cdi_device().is_some_and(is_missing));
        usage
            .claimed
            .choose(&self.generic, &present, &usage.overlap)
    }

    fn lacks_devices(&self, node: &Node, usage: &Usage) -> Option<Reason> {
        match self.access.refusal_of(node) {
            Some(Refusal::Privileged) => Some(Reason::Privileged),
            Some(Refusal::NotAllowed(_)) => Some(Reason::DeviceNotAllowed),
            Some(Refusal::Missing(_)) => Some(Reason::DeviceMissing),
            None if missing_devices(node).is_empty() => None,
            None => (self.generic(node, usage).is_none()).then_some(Reason::DeviceMissing),
        }
    }

    fn fits(&self, node: &Node, usage: &Usage) -> bool {
        let mut reserved = usage.reserved;
        reserved.nano_cpus -= usage.overlap.of(&Quantity::NanoCpus);
        reserved.memory_bytes -= usage.overlap.of(&Quantity::MemoryBytes);
        let have = node.description.as_ref().map(|found| found.resources);
        let have = have.unwrap_or_default();
        let wanted = self.reservations;
        let enough = |wanted: i64, have: i64, reserved: i64| {
            wanted == 0 || wanted <= have.saturating_sub(reserved)
        };
        enough(wanted.nano_cpus, have.nano_cpus, reserved.nano_cpus)
            && enough(
                wanted.memory_bytes,
                have.memory_bytes,
                reserved.memory_bytes,
            )
            && (usage
                .claimed
                .choose(&self.generic, generic_resources(node), &usage.overlap))
            .is_some()
    }

    fn has_plugins(&self, node: &Node) -> bool {
        let none = Drivers::default();
        let found = node.description.as_ref().map_or(&none, |it| &it.plugins);
        found.contains(&self.plugins)
    }

    fn runs_on(&self, node: &Node) -> bool {
        let runs = |wanted: &Platform| wanted.runs_on(node);
        (self.platforms.is_empty() || self.platforms.iter().any(runs))
            && self.image_platform.as_ref().is_none_or(runs)
    }

    fn ports_free(&self, usage: &Usage) -> bool {
        let mut wanted = self.host_ports.iter();
        wanted.all(|port| {
            let key = (port.protocol, port.published_port);
            !usage.host_ports.contains_key(&key)
        })
    }

    fn below_limit(&self, usage: &Usage) -> bool {
        let twice = || {
            usage
                .overlap
                .of(&Quantity::Replicas(self.service.clone()))
                .unsigned_abs()
        };
        self.max_replicas == 0
            || usage.of_service(&self.service).saturating_sub(twice()) < self.max_replicas
    }
}
