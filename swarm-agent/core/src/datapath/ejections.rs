//! Names the tasks that a node's programs have ejected, for the managers.

use alloc::{collections::BTreeSet, vec::Vec};

use swarm_abi::maps::{BackendKey, EjectionKey, MARK_SILENT, Mark, fallback_table};
use swarm_model::{
    assignments::{Assignment, Assignments},
    types::Ejection,
};

use super::DesiredMaps;

/// The tasks behind the marks of ejected backends. A mark outlives its backend by some seconds, and
/// is then left out.
pub fn ejected_tasks(
    marks: &[(EjectionKey, Mark)],
    maps: &DesiredMaps,
    assignments: &Assignments,
) -> Vec<Ejection> {
    let mut found = BTreeSet::new();
    for (key, mark) in marks {
        let tables = [key.service, fallback_table(key.service)].map(|it| maps.maglev.get(&it));
        let slots = tables.into_iter().flatten().flatten();
        let mut backends = slots.filter_map(|it| maps.backends.get(&BackendKey { backend: *it }));
        let Some(backend) = backends.find(|it| it.addr.to_be32() == mark.backend_be) else {
            continue;
        };
        let network = assignments.values().find_map(|item| {
            let Assignment::Network(network) = item else {
                return None;
            };
            (network.allocation?.vni == backend.vni).then_some(&network.id)
        });
        let task = assignments.values().find_map(|item| {
            let Assignment::Endpoint(endpoint) = item else {
                return None;
            };
            let is_it =
                Some(&endpoint.network) == network && backend.addr == endpoint.address.into();
            endpoint.task.as_ref().filter(|_| is_it).cloned()
        });
        found.extend(task.map(|task| Ejection {
            task,
            port: u16::from_be(key.port_be),
            is_silent: mark.state == MARK_SILENT,
        }));
    }
    found.into_iter().take(Ejection::MAX).collect()
}
