//! `service rebalance`: the moves that are to be expected, and the request for them.

use alloc::{collections::BTreeMap, string::String, vec::Vec};

use swarm_model::{
    error::ControlError,
    id::ServiceId,
    requests::{RebalancePlan, find_service},
    store::{Draft, Store, Transaction},
    time::Timestamp,
    types::Service,
};

use crate::orchestrator::rebalance::preview;

/// The moves that would balance these services, or all if none is named, if nothing else changed.
pub fn preview_rebalance(
    store: &Store,
    references: &[String],
    now: Timestamp,
) -> Result<RebalancePlan, ControlError> {
    let mut services: BTreeMap<&ServiceId, &Service> = BTreeMap::new();
    for reference in references {
        let service = find_service(store, reference)?;
        services.insert(&service.id, service);
    }
    if references.is_empty() {
        services.extend(store.services().map(|service| (&service.id, service)));
    }
    let services: Vec<&Service> = services.into_values().collect();
    Ok(preview(store, &services, now))
}

/// Stores the request in as many of the services as one transaction takes, and returns their
/// number. It ends the pause after a failed move.
pub fn request_rebalance(
    store: &Store,
    ids: &[ServiceId],
    now: Timestamp,
) -> Result<(usize, Transaction), ControlError> {
    let mut draft = Draft::new(store, now);
    let mut taken = 0;
    while let Some(id) = ids.get(taken).filter(|_| !draft.is_full()) {
        taken += 1;
        if let Some(mut service) = store.service(id).cloned() {
            let state = service.rebalance.get_or_insert_default();
            state.requested_at = Some(now);
            if let Some(failed) = &mut state.failed {
                failed.count = 0;
            }
            draft.put_service(service);
        }
    }
    Ok((taken, draft.into_transaction()))
}
