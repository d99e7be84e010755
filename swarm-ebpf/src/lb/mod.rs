//! Load balancing: selects the backend of a new flow by the service's Maglev table. A SYN gets
//! another one if that does not take it (`failover`), and skips those that have not taken others
//! (`ejections`). Some flows leave a backend that is `draining`.

pub mod draining;
pub mod ejections;
pub mod failover;
mod maglev;
mod search;

pub use self::maglev::{backend_in, number_in};
pub use self::search::Search;

use swarm_abi::flow::FiveTuple;
use swarm_abi::maps::{CLIENT_AFFINITY, HOST_MODE, PublishedValue};
use swarm_abi::verdict::DropReason;

use crate::global::global;
use crate::maps::{self, Endpoint};
use crate::scratch::Context;

/// Whether a port can lead to another task. A port that was withdrawn cannot, and neither can that
/// of a single task.
#[inline(always)]
pub fn has_choice(port: &PublishedValue) -> bool {
    port.backend_count != 0 && port.flags & HOST_MODE == 0
}

/// What chooses the backend of a new connection to a published port.
#[global]
pub fn hash_published(published: &PublishedValue, tuple: &FiveTuple) -> u32 {
    if published.flags & CLIENT_AFFINITY == 0 {
        tuple.hash_published()
    } else {
        tuple.hash_client()
    }
}

/// The same for a VIP with these flags.
#[global(vip_hash)]
pub fn hash_vip(tuple: &FiveTuple, flags: u32) -> u32 {
    if flags & CLIENT_AFFINITY == 0 {
        tuple.hash()
    } else {
        tuple.hash_client()
    }
}

/// The backend that the hash of a packet names, whether or not it is ejected.
#[inline(always)]
pub fn select_published(
    cx: &Context,
    published: &PublishedValue,
) -> Result<&'static Endpoint, DropReason> {
    let hash = hash_published(published, &cx.tuple);
    let backend = maglev::select(cx, published.service, published.backend_count, hash)?;
    maps::endpoint(cx, backend.vni, &backend.addr).ok_or(DropReason::NoBackend)
}
