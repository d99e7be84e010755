//! The names behind the numbers of parties. A name outlives its service or container, whose last
//! packets are read later.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
};

use swarm_abi::maps::{PARTY_MULTICAST, PARTY_OUTSIDE};
use swarm_model::{
    assignments::{Assignment, Assignments, Peer},
    id::NodeId,
    matrix::{Party, PartyKind},
};

use crate::datapath::{
    facts::{LocalFacts, Owner},
    party,
};

#[derive(Debug, Default)]
pub(super) struct Directory {
    /// Those that were followed last.
    pub(super) assignments: Assignments,
    pub(super) hostname: String,
    names: BTreeMap<u32, Party>,
    /// The numbers that were in no use at the last pruning.
    unused: BTreeSet<u32>,
}

impl Directory {
    pub(super) fn party(&self, number: u32) -> Party {
        match (number, self.names.get(&number)) {
            (PARTY_OUTSIDE, _) => Party::only(PartyKind::Outside),
            (PARTY_MULTICAST, _) => Party::only(PartyKind::Multicast),
            (_, Some(party)) => party.clone(),
            (_, None) => Party::only(PartyKind::Unknown),
        }
    }

    pub(super) fn is_container(&self, number: u32) -> bool {
        (self.names.get(&number)).is_some_and(|it| it.kind == PartyKind::Container)
    }

    /// Learns the names in the items that have changed.
    pub(super) fn follow(&mut self, assignments: &Assignments, own: &NodeId) {
        let changed = self.assignments.changes(assignments);
        for item in changed.filter_map(|(_, new)| new) {
            self.names.extend(named(item, assignments, own));
            if let Assignment::ThisNode(node) = item {
                self.hostname = hostname(node).into();
            }
        }
        (self.names).insert(party::of_node(own), Party::new(PartyKind::Node, ""));
        self.assignments = assignments.clone();
    }

    pub(super) fn name_container(&mut self, id: &str, name: &str) {
        let party = Party::new(PartyKind::Container, name);
        self.names.insert(party::of_container(id), party);
    }

    /// Forgets the parties that have neither existed nor had an edge at two calls in a row. Once is
    /// not enough, because a container gets its name before its interfaces.
    pub(super) fn prune(&mut self, facts: &LocalFacts, of_edges: impl Iterator<Item = u32>) {
        let mut used: BTreeSet<u32> = of_edges.chain([party::of_node(&facts.node)]).collect();
        let all = self.assignments.values();
        let assigned = all.filter_map(|item| named(item, &self.assignments, &facts.node));
        used.extend(assigned.map(|(number, _)| number));
        for interface in &facts.interfaces {
            if let Owner::Container(id) = &interface.owner {
                used.insert(party::of_container(id));
            }
        }
        (self.names).retain(|number, _| used.contains(number) || !self.unused.contains(number));
        let unused = self.names.keys().filter(|number| !used.contains(number));
        self.unused = unused.copied().collect();
    }
}

/// The party that an item names. This node names itself and its standalone containers.
fn named(item: &Assignment, all: &Assignments, own: &NodeId) -> Option<(u32, Party)> {
    let service = |id, name: &str, stack: &str| {
        let mut party = Party::new(PartyKind::Service, name);
        party.stack = stack.into();
        (party::of_service(id), party)
    };
    match item {
        Assignment::Service(it) => Some(service(&it.id, &it.name, &it.stack)),
        Assignment::Task(task) => all.service(&task.service).is_none().then(|| {
            let annotations = &task.service_annotations;
            service(&task.service, &annotations.name, annotations.stack())
        }),
        Assignment::Peer(peer) if peer.node != *own => {
            let party = Party::new(PartyKind::Node, hostname(peer));
            Some((party::of_node(&peer.node), party))
        }
        Assignment::Endpoint(it) if it.service.is_none() && it.node != *own => {
            let id = it.task.as_ref()?;
            let name = it.names.first().map_or_else(|| id.short(), String::as_str);
            let mut party = Party::new(PartyKind::Container, name);
            let node = all.peer(&it.node);
            party.node = node.map_or_else(|| it.node.as_str(), hostname).into();
            Some((party::of_endpoint(it), party))
        }
        Assignment::Peer(_)
        | Assignment::Endpoint(_)
        | Assignment::ThisNode(_)
        | Assignment::Network(_)
        | Assignment::IngressAddress(_)
        | Assignment::File(_)
        | Assignment::Container(_)
        | Assignment::Volume(_)
        | Assignment::Holder(_)
        | Assignment::Bans(_) => None,
    }
}

fn hostname(node: &Peer) -> &str {
    if node.hostname.is_empty() {
        node.node.as_str()
    } else {
        &node.hostname
    }
}
