//! Copies go only to nodes that meet the service's constraints. All databases of a run exclude the
//! same node from their first deployment on, so its disk never has one of their writes.

use std::collections::{BTreeMap, BTreeSet};

use swarm_model::{
    id::NodeId,
    store::{Event, Object, Store},
    types::{ServiceSpec, Volume},
};

use super::Count;
use crate::storage::volumes::VolumeDisk;

#[derive(Debug, Default)]
pub(crate) struct Exclusion {
    /// `None` in a run without the constraint.
    pub(crate) node: Option<NodeId>,
    /// The volumes that a service with the constraint has used.
    covered: BTreeSet<String>,
    /// The volumes that were sent to the node while they had no such service.
    released: BTreeSet<String>,
}

impl Exclusion {
    pub(crate) fn constraint(&self) -> Option<String> {
        self.node.as_ref().map(|node| format!("node.id!={node}"))
    }

    /// Notes the volumes of a committed entry.
    pub(super) fn note(&mut self, store: &Store, events: &[Event], count: Count<'_>) {
        let Some((node, constraint)) = self.node.as_ref().zip(self.constraint()) else {
            return;
        };
        let has_constraint =
            |spec: &ServiceSpec| spec.task.placement.constraints.contains(&constraint);

        for event in events {
            let Event::Updated {
                old: Object::Volume(old),
                new: Object::Volume(new),
            } = event
            else {
                continue;
            };
            let users = new.users.iter();
            let mut services = users.filter_map(|user| store.service_by_name(&user.service));

            if services.any(|service| has_constraint(&service.spec)) {
                self.covered.insert(new.name.clone());
                if !targets(new).eq(targets(old)) {
                    count("targets under a constraint");
                }
            } else if targets(new).any(|target| target == node) {
                self.released.insert(new.name.clone());
            }
        }
    }

    pub(crate) fn check(&self, disks: &BTreeMap<&NodeId, &VolumeDisk>) -> Result<(), String> {
        let Some(disk) = self.node.as_ref().and_then(|node| disks.get(node)) else {
            return Ok(());
        };
        let has_data = |name: &&String| {
            let mut copies = disk.contents(name).chain(disk.standby_contents(name));
            copies.any(|writes| !writes.is_empty())
        };

        match self.covered.difference(&self.released).find(has_data) {
            Some(name) => Err(format!(
                "volume {name} is copied to a node that its constraints exclude"
            )),
            None => Ok(()),
        }
    }
}

/// The home, and the targets of a move and of a standby's cycles.
fn targets(volume: &Volume) -> impl Iterator<Item = &NodeId> {
    let moving = volume.moving.iter().map(|moving| &moving.target);
    let standby = volume.standby.iter().map(|standby| &standby.node);
    [&volume.node].into_iter().chain(moving).chain(standby)
}
