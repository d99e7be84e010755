//! A node's assignments, as the parts of its plan read them.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use swarm_abi::maps::LOCAL_VNI;
use swarm_model::{
    assignments::{Assignment, AssignmentKey, Assignments, Peer, ServiceInfo},
    id::{NetworkId, NodeId, ServiceId, TaskId},
    types::{NetworkAllocation, Task},
};

use super::{
    facts::{LocalFacts, LocalInterface},
    policy::Policies,
};

/// The assignments sorted by kind, without the endpoints.
pub(super) struct View<'a> {
    pub(super) assignments: &'a Assignments,
    pub(super) facts: &'a LocalFacts,
    pub(super) vnis: BTreeMap<&'a NetworkId, u32>,
    pub(super) allocations: BTreeMap<&'a NetworkId, NetworkAllocation>,
    pub(super) policies: Policies<'a>,
    pub(super) ingress: Option<&'a NetworkId>,
    internal: BTreeSet<&'a NetworkId>,
    pub(super) services: Vec<&'a ServiceInfo>,
    pub(super) tasks: BTreeMap<&'a TaskId, &'a Task>,
    pub(super) peers: BTreeMap<&'a NodeId, &'a Peer>,
    pub(super) this_node: Option<&'a Peer>,
}

impl<'a> View<'a> {
    pub(super) fn new(assignments: &'a Assignments, facts: &'a LocalFacts) -> Self {
        let mut view = Self {
            assignments,
            facts,
            vnis: BTreeMap::new(),
            allocations: BTreeMap::new(),
            policies: Policies::of(assignments),
            ingress: None,
            internal: BTreeSet::new(),
            services: Vec::new(),
            tasks: BTreeMap::new(),
            peers: BTreeMap::new(),
            this_node: None,
        };
        for (key, assignment) in assignments {
            view.add(key, assignment);
        }
        // What a removed service had may belong to another one by now.
        view.services.sort_by_key(|service| service.removed);
        view
    }

    fn add(&mut self, key: &'a AssignmentKey, assignment: &'a Assignment) {
        match (key, assignment) {
            (AssignmentKey::Network(id), Assignment::Network(network)) => {
                if let Some(allocation) = &network.allocation {
                    self.vnis.insert(id, allocation.vni);
                    self.allocations.insert(id, *allocation);
                }
                if network.spec.ingress {
                    self.ingress = Some(id);
                }
                if network.spec.internal {
                    self.internal.insert(id);
                }
            }
            (_, Assignment::Service(service)) => self.services.push(service),
            (AssignmentKey::Task(id), Assignment::Task(task)) => {
                self.tasks.insert(id, task);
            }
            (_, Assignment::ThisNode(own)) => self.this_node = Some(own),
            (AssignmentKey::Peer(id), Assignment::Peer(peer)) => {
                self.peers.insert(id, peer);
            }
            (
                _,
                Assignment::Network(_)
                | Assignment::Endpoint(_)
                | Assignment::Task(_)
                | Assignment::Peer(_)
                | Assignment::IngressAddress(_)
                | Assignment::File(_)
                | Assignment::Container(_)
                | Assignment::Volume(_)
                | Assignment::Holder(_)
                | Assignment::Bans(_),
            ) => {}
        }
    }

    pub(super) fn service(&self, id: &ServiceId) -> Option<&'a ServiceInfo> {
        self.assignments.service(id)
    }

    pub(super) fn vni(&self, network: Option<&NetworkId>) -> Option<u32> {
        network.map_or(Some(LOCAL_VNI), |network| self.vnis.get(network).copied())
    }

    /// The number of an interface's network.
    pub(super) fn vni_of(&self, interface: &LocalInterface) -> Option<u32> {
        match (&interface.network, &interface.standalone) {
            (None, Some(settings)) => Some(settings.vni),
            (network, _) => self.vni(network.as_ref()),
        }
    }

    /// Whether nothing but its network's own endpoints can be reached through an interface.
    pub(super) fn is_internal(&self, interface: &LocalInterface) -> bool {
        match (&interface.network, &interface.standalone) {
            (Some(network), _) => self.internal.contains(network),
            (None, settings) => settings.as_ref().is_some_and(|own| own.is_internal),
        }
    }
}

/// Whether these are two versions of a task that agree in all that plans and names depend on.
pub(super) fn is_same_task(old: Option<&Assignment>, new: Option<&Assignment>) -> bool {
    let (Some(Assignment::Task(old)), Some(Assignment::Task(new))) = (old, new) else {
        return false;
    };
    old.service == new.service
        && old.service_annotations == new.service_annotations
        && old.attachments == new.attachments
        && old.spec_version == new.spec_version
        && old.endpoint == new.endpoint
}
