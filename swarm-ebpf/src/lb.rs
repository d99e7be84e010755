//! Load balancing: selects the backend of a new flow by the service's Maglev table.

use swarm_common::flow::FiveTuple;
use swarm_common::lb::maglev_slot;
use swarm_common::maps::{
    BackendKey, BackendValue, CLIENT_AFFINITY, ENDPOINT_DRAINING, EndpointValue, HOST_MODE,
    MaglevKey, PublishedValue,
};
use swarm_common::verdict::DropReason;

use crate::conntrack::Scratch;
use crate::global::global;
use crate::maps::{self, Endpoint};

use crate::observe::explain::Reason;
use crate::packet::Parsed;

/// The backend that a service's table has for this hash. A VIP or port whose `backends` is 0
/// accepts no new connections, although others may use the same table.
#[inline(always)]
pub fn select(service: u32, backends: u32, hash: u32) -> Result<BackendValue, DropReason> {
    if backends == 0 {
        Reason::NoBackend.note();
        return Err(DropReason::NoBackend);
    }
    // Without `black_box` the compiler merges this computation with the address arithmetic, and the
    // verifier cannot prove that the slot is inside the table.
    let slot = core::hint::black_box(maglev_slot(hash)) as usize;
    // The agent removes a backend right after it has replaced the table. A program that has read
    // the old table finds the new one next time.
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

/// The same with the backend's endpoint, for the packet programs.
#[inline(always)]
pub fn choose(service: u32, backends: u32, hash: u32) -> Result<&'static Endpoint, DropReason> {
    find_backend(service, backends, hash)?;
    maps::last_endpoint().ok_or(DropReason::NoBackend)
}

#[global]
fn find_backend(service: u32, backends: u32, hash: u32) -> Result<(), DropReason> {
    let backend = select(service, backends, hash)?;
    maps::endpoint(backend.vni, &backend.addr)
        .map(drop)
        .ok_or(DropReason::NoBackend)
}

/// Whether the flow in the scratch memory should get another backend because its own is draining.
/// Datagrams have no connection that the task could close, so their client would keep sending until
/// it is refused. A SYN would be refused at once if the task has closed its listener.
#[inline(always)]
pub fn should_leave(backend: &EndpointValue, scratch: &Scratch) -> bool {
    scratch.may_move && backend.flags & ENDPOINT_DRAINING != 0
}

/// Whether a port can lead to another task. A port that was withdrawn cannot, and neither can that
/// of a single task.
#[inline(always)]
pub fn has_choice(port: &PublishedValue) -> bool {
    port.backend_count != 0 && port.flags & HOST_MODE == 0
}

/// What chooses the backend of a new connection.
#[global]
pub fn hash_published(published: &PublishedValue, tuple: &FiveTuple) -> u32 {
    if published.flags & CLIENT_AFFINITY == 0 {
        tuple.hash_published()
    } else {
        tuple.hash_client()
    }
}

/// The backend that the hash of a packet names.
#[inline(always)]
pub fn select_published(
    parsed: &Parsed,
    published: &PublishedValue,
) -> Result<&'static Endpoint, DropReason> {
    let hash = hash_published(published, &parsed.tuple);
    choose(published.service, published.backend_count, hash)
}
