//! Refuses a start order that could never be met.

use alloc::format;

use swarm_model::{
    error::ControlError,
    labels::start::{self, AFTER, PREFIX},
    store::{Store, check_start_cycles},
    types::{Annotations, Service},
};

use super::invalid;
use crate::orchestrator::start_order;

/// `current` is the service before an update.
pub(in crate::control) fn check(
    store: &Store,
    own: &Annotations,
    current: Option<&Service>,
) -> Result<(), ControlError> {
    if !own.labels.keys().any(|name| name.starts_with(PREFIX)) {
        return Ok(());
    }
    check_start_cycles(store.cluster(), |name| store.service_by_name(name), own)?;
    // What another service has become since then must not prevent scaling.
    let before = current.map(|it| start::dependencies(&it.spec.annotations.labels));
    let before = before.and_then(Result::ok).unwrap_or_default();
    let wanted = start::dependencies(&own.labels).unwrap_or_default();
    for entry in wanted.iter().filter(|entry| !before.contains(entry)) {
        let mut meanings = own.meanings_of(entry.name);
        let other = meanings.find_map(|name| store.service_by_name(&name));
        if let Some(reason) = other.and_then(|it| start_order::mismatch(it, entry.condition)) {
            return Err(invalid(format!(
                "label {AFTER}: cannot wait for {entry}: {reason}"
            )));
        }
    }
    Ok(())
}
