//! Lookups in a service's Maglev table.

use core::hint::black_box;
use swarm_abi::lb::maglev_slot;
use swarm_abi::maps::{BackendKey, BackendValue, MaglevKey};
use swarm_abi::verdict::DropReason;

use crate::maps::Side;
use crate::observe::explain::Reason;
use crate::scratch::Context;

/// The backend that a service's table has for this hash. A VIP or port whose `backends` is 0
/// accepts no new connections, although others may use the same table.
#[inline(always)]
pub fn select(
    cx: &Context,
    service: u32,
    backends: u32,
    hash: u32,
) -> Result<&'static BackendValue, DropReason> {
    if backends == 0 {
        Reason::NoBackend.note();
        return Err(DropReason::NoBackend);
    }
    let found = backend_in(cx.side(), service, maglev_slot(hash) as usize);
    Ok(found.ok_or(DropReason::NoBackend)?.1)
}

/// The number of the backend in one slot of a service's table.
#[inline(always)]
pub fn number_in(side: Side, service: u32, slot: usize) -> Option<u32> {
    let table = side.maglev(&MaglevKey { service })?;
    // Without `black_box` the compiler removes the check that the verifier needs.
    let backend = *table.backends.get(black_box(slot))?;
    Reason::Selected.note_with(slot as u32, backend);
    Some(backend)
}

/// The same with that backend.
#[inline(always)]
pub fn backend_in(side: Side, service: u32, slot: usize) -> Option<(u32, &'static BackendValue)> {
    let backend = number_in(side, service, slot)?;
    Some((backend, side.backend(&BackendKey { backend })?))
}
