//! Conntrack usage: how many established flows each client has, for its quota, and how full their
//! maps are.

use std::collections::BTreeMap;

use swarm_abi::flow::{FlowEntry, quota_key};
use swarm_abi::maps::{QuotaKey, QuotaUsage, names};

use crate::error::StoreError;
use crate::maps::pressure::MapPressure;
use crate::maps::store::MapStore;

/// The counts of one sweep.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    pub(crate) per_client: BTreeMap<QuotaKey, QuotaUsage>,
    entries: BTreeMap<&'static str, usize>,
}

impl Usage {
    /// Takes one flow into account. Those of other maps do not count.
    pub(crate) fn visit_entry(&mut self, map: &'static str, half: &FlowEntry) {
        let Some(kind) = (0..)
            .zip(names::ESTABLISHED)
            .find_map(|(kind, name)| (name == map).then_some(kind))
        else {
            return;
        };
        *self.entries.entry(map).or_default() += 1;
        let client = quota_key(kind, &half.key, half.value.state);
        self.per_client.entry(client).or_default().flows += 1;
    }

    /// The maps that are almost full.
    pub(crate) fn pressure(&self, store: &impl MapStore) -> Result<Vec<MapPressure>, StoreError> {
        let mut pressure = Vec::new();
        for (map, wanted) in &self.entries {
            let (wanted, capacity) = (*wanted, store.flow_capacity(map)?);
            if MapPressure::threshold(capacity) <= wanted {
                pressure.push(MapPressure {
                    map,
                    wanted,
                    capacity,
                });
            }
        }
        Ok(pressure)
    }
}
