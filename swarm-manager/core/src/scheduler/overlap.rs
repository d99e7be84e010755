//! The room that a prepared replacement shares with the task before it. They never run together, so
//! a node reserves the larger of their needs, and not the sum.

use alloc::{collections::BTreeMap, string::String, vec::Vec};

use swarm_model::{
    id::ServiceId,
    types::{GenericResource, Task, TaskState},
};

/// Something of which a node has a limited amount.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quantity {
    NanoCpus,
    MemoryBytes,
    Generic(String),
    /// The places under a service's limit of replicas for each node.
    Replicas(ServiceId),
}

/// The amounts that one task needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Demand {
    slot: u64,
    is_prepared: bool,
    amounts: Vec<(Quantity, i64)>,
}

impl Demand {
    pub(super) fn of(task: &Task, claimed: &[GenericResource]) -> Self {
        let reserved = task.spec.resources.reservations;
        let is_limited = task.is_wanted() && task.spec.placement.max_replicas > 0;
        let replica = is_limited.then(|| (Quantity::Replicas(task.service.clone()), 1));
        let generic = claimed.iter().filter_map(|it| match it {
            GenericResource::Counted { kind, count } => {
                Some((Quantity::Generic(kind.clone()), *count))
            }
            GenericResource::Named { .. } => None,
        });
        let usual = [
            (Quantity::NanoCpus, reserved.nano_cpus),
            (Quantity::MemoryBytes, reserved.memory_bytes),
        ];
        let all = usual.into_iter().chain(replica).chain(generic);
        Self {
            slot: task.slot,
            is_prepared: task.desired_state == TaskState::Ready,
            amounts: all.filter(|(_, amount)| *amount > 0).collect(),
        }
    }
}

/// The amounts that the sum over a node's tasks counts twice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Overlap {
    /// For each slot: the amount of its other tasks, and that of its prepared ones.
    slots: BTreeMap<(ServiceId, u64, Quantity), [i64; 2]>,
    totals: BTreeMap<Quantity, i64>,
}

impl Overlap {
    pub(super) fn of(&self, quantity: &Quantity) -> i64 {
        self.totals.get(quantity).copied().unwrap_or_default()
    }

    /// Adds a task's demand with the `sign` 1, and removes it with -1.
    pub(super) fn count(&mut self, service: &ServiceId, demand: &Demand, sign: i64) {
        for (quantity, amount) in &demand.amounts {
            let key = (service.clone(), demand.slot, quantity.clone());
            let mut sides = self.slots.remove(&key).unwrap_or_default();
            let others = self
                .totals
                .remove(quantity)
                .unwrap_or_default()
                .saturating_sub(sides[0].min(sides[1]));
            let side = &mut sides[usize::from(demand.is_prepared)];
            *side = side.saturating_add(sign * amount);
            let total = others.saturating_add(sides[0].min(sides[1]));
            self.totals
                .extend((total != 0).then(|| (quantity.clone(), total)));
            self.slots.extend((sides != [0; 2]).then_some((key, sides)));
        }
    }
}
