//! Makes room for a new flow: its answers must not look like those of another one.

use swarm_common::hdr::ipv4;
use swarm_common::lb;
use swarm_common::maps::INGRESS_RETURN_VNI;

use super::{Kind, Scratch, read_established, read_opening};
use crate::packet::Packet;
use crate::{config, conntrack::unconfirmed, nat::mesh, socket::sk_lookup};

/// [`FlowKey::direction`](swarm_common::maps::FlowKey::direction) of the entry that serves as a lock in [`take_over`].
const TAKING: u8 = 2;

/// Removes a flow with the same key as the new one. Its connection is closing, or it gets another backend.
#[inline(always)]
pub(super) fn forget<K: Kind>(scratch: &mut Scratch) {
    if scratch.may_move && lb::opens(scratch.segment.flags) {
        // The way back of the flow that this SYN leaves. The client would acknowledge a late answer of that backend to the new one.
        unconfirmed::remove::<K>(&scratch.other.key);
    }
    scratch.former.key = scratch.this.key;
    if read_established(K::established(), &mut scratch.former).is_some() {
        scratch.former.reverse_into(&mut scratch.other);
        if scratch.this.key.proto == ipv4::UDP || scratch.former.value.vni == INGRESS_RETURN_VNI {
            unconfirmed::put::<K>(&scratch.other); // for the answers that the former backend still owes
        }
        let _gone = K::established().remove(&scratch.other.key);
        let _gone = K::established().remove(&scratch.this.key);
    }
}

/// Writes the flow in `scratch.this` over its entries, in the map that has them.
#[inline(never)]
pub(super) fn replace<K: Kind>(scratch: &mut Scratch) {
    /// `BPF_EXIST` (linux/bpf.h): the update fails if the key is missing.
    const EXISTING: u64 = 2;
    scratch.this.reverse_into(&mut scratch.other);
    let node = scratch.this.value.node;
    // The answers have numbers of their own.
    if read_established(K::established(), &mut scratch.other).is_some()
        || read_opening(K::opening(), &mut scratch.other).is_some()
    {
        scratch.other.value.node = node;
    }
    for half in [&scratch.other, &scratch.this] {
        if K::established()
            .insert(&half.key, &half.value, EXISTING)
            .is_err()
        {
            unconfirmed::put::<K>(half);
        }
    }
}

/// Reserves the reverse direction for the flow in `scratch.this`. Returns `false` if another flow uses it. `now_s` is the time at which
/// that flow's silence ends.
#[inline(always)]
pub(super) fn claim<K: Kind>(scratch: &mut Scratch, now_s: u32) -> bool {
    scratch.this.reverse_into(&mut scratch.other);
    scratch.other.value.acked = scratch.segment.seq;
    let established = K::established();
    let back = &scratch.other;
    if !unconfirmed::add::<K>(&back.key, &back.value) && !take_over::<K>(scratch, now_s) {
        return false;
    }
    let back = &scratch.other;
    let Some(current) = established.get_ptr(&back.key) else {
        return true;
    };
    // SAFETY: plain data. Should the element be given to another key meanwhile, then this one is free.
    if unsafe { &*current }.answers(&scratch.this.key) {
        let _replaced = established.remove(&back.key);
        return true;
    }
    unconfirmed::remove::<K>(&back.key);
    false
}

/// Takes the reverse direction over from a flow that has ended or is idle. Returns `false` if that flow still uses it.
///
/// Two CPUs may try this at the same time. An entry with the same key and the direction [`TAKING`] serves as a lock: only one CPU can
/// create it. The other CPU tries the next port.
#[inline(always)]
fn take_over<K: Kind>(scratch: &mut Scratch, now_s: u32) -> bool {
    scratch.former.key = scratch.other.key;
    scratch.former.key.direction = TAKING;
    let (back, turn) = (&scratch.other, &scratch.former.key);
    if !unconfirmed::add::<K>(turn, &back.value) {
        return false;
    }
    let is_free = match K::opening().get_ptr(&back.key) {
        Some(current) => {
            // SAFETY: as in `claim`.
            let current = unsafe { &*current };
            current.answers(&scratch.this.key) || lb::gives_way(current, now_s)
        }
        None => true,
    };
    if is_free {
        unconfirmed::put::<K>(back);
    }
    unconfirmed::remove::<K>(turn);
    is_free
}

/// Whether the answers to the flow in `scratch.this` would come to a port that the node has for something else: a published one, whose clients
/// would reach the task instead (if `spares_published`), the data path's, or that of one of the
/// node's own processes.
#[inline(always)]
pub(super) fn is_of_the_node(
    packet: Packet,
    scratch: &mut Scratch,
    spares_published: bool,
) -> bool {
    let (proto, value) = (scratch.this.key.proto, &scratch.this.value);
    if value.sport_be == config::data_path_port_be()
        || (spares_published && mesh::is_published(proto, value.sport_be))
    {
        return true;
    }
    scratch.ends = sk_lookup::ends(value.dst, value.src, value.dport_be, value.sport_be);
    sk_lookup::receives(packet.context(), proto, &mut scratch.ends)
}
