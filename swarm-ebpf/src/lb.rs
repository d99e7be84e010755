//! Selects the backend of a new flow.

use swarm_common::lb;
use swarm_common::maps::{
    BackendKey, BackendValue, ENDPOINT_RETIRED, EndpointKey, EndpointValue, MaglevKey, OF_ONE_NODE,
    PublishedValue,
};
use swarm_common::verdict::DropReason;

use crate::conntrack::Scratch;
use crate::maps;
use crate::observe::explain::Reason;

/// The backend that a service's table has for this hash. Nobody gets a new connection where the service is reached no more (`backends` is 0), although others
/// use the table.
#[inline(always)]
pub fn choose(service: u32, backends: u32, hash: u32) -> Result<BackendValue, DropReason> {
    if backends == 0 {
        Reason::NoBackend.note();
        return Err(DropReason::NoBackend);
    }
    // Without `black_box` the compiler merges this computation with the address arithmetic, and the verifier cannot prove that the slot
    // is inside the table.
    let slot = core::hint::black_box(lb::maglev_slot(hash)) as usize;
    // The agent removes a backend right after it has replaced the table. A program that has read the old table finds the new one next time.
    for _ in 0..2 {
        let backend = maps::maglev(&MaglevKey { service }, slot).filter(|backend| *backend != 0);
        let backend = backend.ok_or(DropReason::NoBackend)?;
        Reason::Selected.note_with(slot as u32, backend);
        if let Some(found) = maps::backend(&BackendKey { backend }) {
            return Ok(found);
        }
    }
    Err(DropReason::NoBackend)
}

/// The endpoint of a backend.
#[inline(always)]
pub fn locate(backend: &BackendValue) -> Result<EndpointValue, DropReason> {
    maps::endpoint(&EndpointKey {
        vni: backend.vni,
        addr: backend.addr,
    })
    .ok_or(DropReason::NoBackend)
}

/// Whether the flow in the scratch memory should get another backend because its own is about to stop. Datagrams have no connection that the task could
/// close, so their client would go on sending until it is refused. A SYN would be refused at once if the task has closed its listener.
#[inline(always)]
pub fn is_left(backend: &EndpointValue, scratch: &Scratch) -> bool {
    scratch.may_move && backend.flags & ENDPOINT_RETIRED != 0
}

/// Whether a port can lead to another task. A port that was withdrawn cannot, and neither can that of a single task.
#[inline(always)]
pub fn has_choice(port: &PublishedValue) -> bool {
    port.backend_count != 0 && port.flags & OF_ONE_NODE == 0
}
