//! Generic resources (`--generic-resource`): which items of a node a task claims. An item belongs
//! to one task at a time.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString as _},
    vec::Vec,
};

use swarm_model::{
    devices::exclusive,
    store::Draft,
    types::{Controller, Decision, GenericResource, Task},
};

use super::overlap::{Overlap, Quantity};
use crate::volumes::hostname;

/// The items of a node that its tasks have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Claimed {
    counts: BTreeMap<String, i64>,
    /// An item is here twice while an update hands it over.
    items: Vec<GenericResource>,
}

impl Claimed {
    pub(super) fn add(&mut self, resources: &[GenericResource]) {
        for resource in resources {
            match resource {
                GenericResource::Named { .. } => self.items.push(resource.clone()),
                GenericResource::Counted { kind, count } => self.change(kind, *count),
            }
        }
    }

    pub(super) fn remove(&mut self, resources: &[GenericResource]) {
        for resource in resources {
            match resource {
                GenericResource::Named { .. } => {
                    if let Some(index) = self.items.iter().position(|it| it == resource) {
                        self.items.remove(index);
                    }
                }
                GenericResource::Counted { kind, count } => {
                    self.change(kind, count.saturating_neg());
                }
            }
        }
    }

    fn change(&mut self, kind: &str, by: i64) {
        let count = self.counts.entry(kind.to_string()).or_default();
        *count = count.saturating_add(by);
        if *count == 0 {
            self.counts.remove(kind);
        }
    }

    /// What a task gets that wants `wanted` on a node that has `offered`. `None` if too little is
    /// left.
    pub(super) fn choose(
        &self,
        wanted: &[GenericResource],
        offered: &[GenericResource],
        overlap: &Overlap,
    ) -> Option<Vec<GenericResource>> {
        let is_named =
            |request: &&GenericResource| matches!(request, GenericResource::Named { .. });
        let named = wanted.iter().filter(is_named);
        let mut chosen: Vec<GenericResource> = named.cloned().collect();
        if !chosen.iter().all(|item| self.is_free(item, offered)) {
            return None;
        }
        for request in wanted {
            if let GenericResource::Counted { kind, count } = request {
                let more = self.items(kind, *count, offered, &chosen, overlap)?;
                chosen.extend(more);
            }
        }
        Some(chosen)
    }

    /// Whether a node has this very item, and no task of it.
    fn is_free(&self, item: &GenericResource, offered: &[GenericResource]) -> bool {
        offered.contains(item) && !self.items.contains(item)
    }

    /// So many items that the task does not have yet.
    fn items(
        &self,
        kind: &str,
        wanted: i64,
        offered: &[GenericResource],
        chosen: &[GenericResource],
        overlap: &Overlap,
    ) -> Option<Vec<GenericResource>> {
        let offered = offered.iter().filter(|offer| offer.kind() == kind);
        let taken = self.counts.get(kind).copied().unwrap_or_default();
        let taken = taken.saturating_sub(overlap.of(&Quantity::Generic(kind.into())));
        let has_count = |offer: &&GenericResource| match offer {
            GenericResource::Counted { count, .. } => count.saturating_sub(taken) >= wanted,
            GenericResource::Named { .. } => false,
        };
        if offered.clone().any(|offer| has_count(&offer)) {
            return Some([counted(kind, wanted)].into());
        }
        let is_free = |offer: &&GenericResource| {
            matches!(offer, GenericResource::Named { .. })
                && !self.items.contains(*offer)
                && !chosen.contains(offer)
        };
        let wanted = usize::try_from(wanted).ok()?;
        let free: Vec<GenericResource> = offered.filter(is_free).take(wanted).cloned().collect();
        (free.len() == wanted).then_some(free)
    }
}

/// Records which devices a task has got with its node.
pub(super) fn record_devices(draft: &mut Draft<'_>, task: &Task) {
    let devices: Vec<&str> = exclusive(&task.generic_resources).collect();
    if !devices.is_empty() {
        let (name, node) = (task.name(), hostname(draft, &task.node));
        let message = format!("{name} gets {} on {node}", devices.join(", "));
        let decision = Decision::done(Controller::Devices, "assign", message);
        draft.decide(&task.service, decision.about(&task.id));
    }
}

fn counted(kind: &str, count: i64) -> GenericResource {
    GenericResource::Counted {
        kind: kind.to_string(),
        count,
    }
}
