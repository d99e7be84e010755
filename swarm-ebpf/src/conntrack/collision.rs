//! Source-port collisions: the replies of a new flow must not have the 5-tuple of another flow's.

use swarm_abi::conntrack::table::Way;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::Flow;

use super::ct_scratch::found;
use super::{Kind, establish, table};
use crate::global::global;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::shared::{Shared, load};
use crate::{config, maps};

/// Ends the flow that was found, because a new one takes its key. Its connection is closing, or it
/// gets another backend. A UDP flow remains for the replies that its backend still owes.
#[inline(always)]
pub fn remove_previous(cx: &mut Context) {
    if cx.ct.found.way.is_live() {
        supersede(cx);
    }
}

#[global(supersede_flow)]
fn supersede(cx: &mut Context) {
    if cx.ct.found.way.is_established() {
        establish::close(cx);
    }
    if found(cx).is_some_and(|flow| load!(flow.proto) == ipproto::UDP && !flow.is_forwarded()) {
        cx.ct.found.change(cx.ct.found.way.superseded());
    } else {
        table::remove(&mut cx.ct.found);
    }
    cx.ct.found.way = Way::FREE;
}

/// Removes the flow that was found, and releases its quota.
#[global(remove_flow)]
pub fn remove(cx: &mut Context) {
    if cx.ct.found.way.is_established() {
        establish::close(cx);
    }
    table::remove(&mut cx.ct.found);
}

/// Removes the flow with the key in `this`.
#[inline(always)]
pub fn forget(cx: &mut Context, kind: Kind) {
    table::find(&cx.ct.this.key, kind, &mut cx.ct.found);
    remove_previous(cx);
}

/// The flow whose replies have the 5-tuple that those of the new flow would have.
#[inline(always)]
pub fn rival(cx: &mut Context, kind: Kind) -> Option<&'static Shared<Flow>> {
    cx.ct.write_reply_key();
    table::find(&cx.ct.other.key, kind, &mut cx.ct.rival).then(|| cx.ct.rival.flow())?
}

/// Whether a socket of the node's own processes would receive the packet.
#[global]
pub fn has_host_socket(cx: &mut Context, packet: Packet) -> bool {
    let tuple = &cx.parsed.tuple;
    let query = cx
        .query
        .set([&tuple.src, &tuple.dst], (tuple.sport_be, tuple.dport_be));
    query.is_received(packet.context(), tuple.proto)
}

/// Whether the replies to the flow in `scratch.this` would come to a port that the node has for
/// something else: a published one, whose clients would reach the task instead (if
/// `spares_published`), the data path's, or that of one of the node's own processes.
#[global]
pub fn is_host_port(cx: &mut Context, packet: Packet, spares_published: bool) -> bool {
    let (proto, value) = (cx.ct.this.key.proto, &cx.ct.this.value);
    if value.sport_be == config::data_path_port_be()
        || (spares_published && maps::is_published(cx, proto, value.sport_be))
    {
        return true;
    }
    cx.query
        .set([&value.dst, &value.src], (value.dport_be, value.sport_be))
        .is_received(packet.context(), proto)
}
