//! How the current packet has arrived and what the slow path has done with it, from which
//! `flow_cache` makes an entry.

use crate::scratch::Context;
pub use crate::scratch::{Egress, Outer};

/// Begins them.
#[inline(always)]
pub fn clear(cx: &mut Context) {
    let notes = &mut cx.notes;
    (notes.may_be_learned, notes.is_encapsulated) = (false, false);
    notes.egress.set(Egress::Other);
    (notes.is_untracked, notes.backend.service) = (false, 0);
}

/// Notes where the packet has gone. With [`Egress::Task`], `ifindex` is the host's end of the veth.
#[inline(always)]
pub fn egress(cx: &Context, egress: Egress, ifindex: u32) {
    cx.notes.egress.set(egress);
    cx.notes.ifindex.set(ifindex);
}

/// Notes the task that has accepted an offered packet, as the later packets of its flow name it.
#[inline(always)]
pub fn set_inner_destination(cx: &mut Context) {
    let [head @ .., fifth, sixth] = cx.tunnel.mac;
    let [_, _, first, second] = cx.notes.outer.macs[1].to_ne_bytes();
    cx.notes.outer.macs = [head, [fifth, sixth, first, second]].map(u32::from_ne_bytes);
}
