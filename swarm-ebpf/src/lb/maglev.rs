//! Lookups in a service's Maglev table.

use core::hint::black_box;
use swarm_abi::lb::maglev_slot;
use swarm_abi::maps::{BackendKey, BackendValue, MaglevKey};
use swarm_abi::verdict::DropReason;

use crate::maps::Side;
use crate::observe::explain::Reason;

/// The backend that a service's table has for this hash. A VIP or port whose `backends` is 0
/// accepts no new connections, although others may use the same table.
#[inline(always)]
pub fn select(service: u32, backends: u32, hash: u32) -> Result<&'static BackendValue, DropReason> {
    if backends == 0 {
        Reason::NoBackend.note();
        return Err(DropReason::NoBackend);
    }
    let found = backend_in(Side::PACKET, service, maglev_slot(hash) as usize);
    Ok(found.ok_or(DropReason::NoBackend)?.1)
}

/// The backend in one slot of a service's table, with its number.
#[inline(always)]
pub fn backend_in(side: Side, service: u32, slot: usize) -> Option<(u32, &'static BackendValue)> {
    let table = side.maglev(&MaglevKey { service })?;
    // Without `black_box` the compiler removes the check that the verifier needs.
    let backend = *table.backends.get(black_box(slot))?;
    Reason::Selected.note_with(slot as u32, backend);
    Some((backend, side.backend(&BackendKey { backend })?))
}
