//! `service rebalance`: the moves that are to be expected, and the request for them.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};

use swarm_model::{
    error::ControlError,
    feature_level,
    id::ServiceId,
    labels::rebalance::LABEL,
    requests::{RebalancePlan, find_service},
    store::{Draft, Store, Transaction},
    time::Timestamp,
    types::{Labels, Service},
};

use crate::orchestrator::rebalance::preview;

/// The moves that would balance these services, or all if none is named, if nothing else changed.
pub fn preview_rebalance(
    store: &Store,
    references: &[String],
    now: Timestamp,
) -> Result<RebalancePlan, ControlError> {
    check_level(store, "service rebalance")?;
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
    check_level(store, "service rebalance")?;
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

/// Refuses a new label while managers of an earlier release would ignore it.
pub(super) fn check_label(
    store: &Store,
    labels: &Labels,
    own: Option<&ServiceId>,
) -> Result<(), ControlError> {
    let had_it = |service: &Service| service.spec.annotations.labels.contains_key(LABEL);
    if !labels.contains_key(LABEL) || own.and_then(|id| store.service(id)).is_some_and(had_it) {
        return Ok(());
    }
    check_level(store, &format!("label {LABEL}"))
}

fn check_level(store: &Store, what: &str) -> Result<(), ControlError> {
    if feature_level::of(store) < feature_level::REBALANCE {
        return Err(feature_level::not_yet(what, feature_level::REBALANCE));
    }
    Ok(())
}
