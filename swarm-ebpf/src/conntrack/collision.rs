//! Source-port collisions: the replies of a new flow must not have the 5-tuple of another flow's.

use swarm_abi::conntrack::timeout;
use swarm_abi::flow::FiveTuple;
use swarm_abi::hdr::{ipproto, tcp};

use super::ct_scratch::{Scratch, scratch};
use super::table::{Kind, read_established, read_unconfirmed};
use super::unconfirmed;
use crate::global::global;
use crate::packet::Packet;
use crate::{config, maps};

/// [`FlowKey::direction`](swarm_abi::maps::FlowKey::direction) of the entry that serves as a
/// lock in [`take_over`].
const LOCK: u8 = 2;

/// Removes a flow with the same key as the new one. Its connection is closing, or it gets another
/// backend.
#[inline(always)]
pub fn remove_previous<K: Kind>(scratch: &mut Scratch) {
    if !scratch.was_found {
        return;
    }
    if scratch.may_move && tcp::is_syn(scratch.segment.flags) {
        // The reply entry of the flow that this SYN leaves. The client would acknowledge a late
        // reply of that backend to the new one.
        unconfirmed::remove::<K>(&scratch.other.key);
    }
    scratch.former.key = scratch.this.key;
    if read_established(K::established(), &mut scratch.former).is_some() {
        if !scratch.former.value.is_forwarded() {
            scratch.former.reverse_into(&mut scratch.other);
            if scratch.this.key.proto == ipproto::UDP {
                // For the replies that the former backend still owes.
                unconfirmed::insert::<K>(&scratch.other);
            }
            let _gone = K::established().remove(&scratch.other.key);
        }
        let _gone = K::established().remove(&scratch.this.key);
    }
}

/// Removes both entries of the flow with the key in `scratch.this`, wherever they are.
#[inline(always)]
pub fn forget<K: Kind>(scratch: &mut Scratch) {
    scratch.was_found = false;
    scratch.former.key = scratch.this.key;
    let is_established = read_established(K::established(), &mut scratch.former).is_some();
    if !is_established && read_unconfirmed(K::unconfirmed(), &mut scratch.former).is_none() {
        return;
    }
    scratch.former.reverse_into(&mut scratch.other);
    if is_established {
        let _gone = K::established().remove(&scratch.other.key);
        let _gone = K::established().remove(&scratch.this.key);
        return;
    }
    // The reply direction may have been given to another flow.
    if read_unconfirmed(K::unconfirmed(), &mut scratch.other).is_some()
        && scratch.other.value.is_reply_to(&scratch.this.key)
    {
        unconfirmed::remove::<K>(&scratch.other.key);
    }
    unconfirmed::remove::<K>(&scratch.this.key);
}

/// Writes the flow in `scratch.this` over its entries, in the map that has them.
#[inline(never)]
pub fn replace<K: Kind>(scratch: &mut Scratch) {
    /// `BPF_EXIST` (linux/bpf.h): the update fails if the key is missing.
    const EXISTING: u64 = 2;
    scratch.this.reverse_into(&mut scratch.other);

    // The replies have numbers of their own.
    if read_established(K::established(), &mut scratch.other).is_some()
        || read_unconfirmed(K::unconfirmed(), &mut scratch.other).is_some()
    {
        scratch.other.value.node = scratch.this.value.node;
    }
    for entry in [&scratch.other, &scratch.this] {
        if K::established()
            .insert(&entry.key, &entry.value, EXISTING)
            .is_err()
        {
            unconfirmed::insert::<K>(entry);
        }
    }
}

/// Reserves the reverse direction for the flow in `scratch.this`. Returns `false` if another flow
/// uses it. `now_s` is the time at which that flow's idle time is measured.
#[inline(always)]
pub fn claim<K: Kind>(scratch: &mut Scratch, now_s: u32) -> bool {
    scratch.this.reverse_into(&mut scratch.other);
    scratch.other.value.acked = scratch.segment.seq;
    let established = K::established();
    let reply = &scratch.other;
    if !unconfirmed::insert_new::<K>(&reply.key, &reply.value) && !take_over::<K>(scratch, now_s) {
        return false;
    }
    let reply = &scratch.other;
    let Some(current) = established.get_ptr(&reply.key) else {
        return true;
    };
    // SAFETY: plain data. Should the element be given to another key meanwhile, then this one is
    // free.
    if unsafe { &*current }.is_reply_to(&scratch.this.key) {
        let _replaced = established.remove(&reply.key);
        return true;
    }
    unconfirmed::remove::<K>(&reply.key);
    false
}

/// Takes the reverse direction over from a flow that has ended or is idle. Returns `false` if that
/// flow still uses it.
///
/// Two CPUs may try this at the same time. An entry with the same key and the direction [`LOCK`]
/// serves as a lock: only one CPU can create it. The other CPU tries the next port.
#[inline(always)]
fn take_over<K: Kind>(scratch: &mut Scratch, now_s: u32) -> bool {
    scratch.former.key = scratch.other.key;
    scratch.former.key.direction = LOCK;
    let (reply, lock) = (&scratch.other, &scratch.former.key);
    if !unconfirmed::insert_new::<K>(lock, &reply.value) {
        return false;
    }
    let is_free = match K::unconfirmed().get_ptr(&reply.key) {
        Some(current) => {
            // SAFETY: as in `claim`.
            let current = unsafe { &*current };
            current.is_reply_to(&scratch.this.key) || timeout::is_port_reusable(current, now_s)
        }
        None => true,
    };
    if is_free {
        unconfirmed::insert::<K>(reply);
    }
    unconfirmed::remove::<K>(lock);
    is_free
}

/// Whether a socket of the node's own processes would receive this packet.
#[global]
pub fn has_host_socket(packet: Packet, tuple: &FiveTuple) -> bool {
    scratch().is_ok_and(|scratch| {
        let query = scratch
            .query
            .set([&tuple.src, &tuple.dst], (tuple.sport_be, tuple.dport_be));
        query.is_received(packet.context(), tuple.proto)
    })
}

/// Whether the replies to the flow in `scratch.this` would come to a port that the node has for
/// something else: a published one, whose clients would reach the task instead (if
/// `spares_published`), the data path's, or that of one of the node's own processes.
#[global]
pub fn is_host_port(packet: Packet, spares_published: bool) -> bool {
    let Ok(scratch) = scratch() else {
        return true;
    };
    let (proto, value) = (scratch.this.key.proto, &scratch.this.value);
    if value.sport_be == config::data_path_port_be()
        || (spares_published && maps::is_published(proto, value.sport_be))
    {
        return true;
    }
    scratch
        .query
        .set([&value.dst, &value.src], (value.dport_be, value.sport_be))
        .is_received(packet.context(), proto)
}
