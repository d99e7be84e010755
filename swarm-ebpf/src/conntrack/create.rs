//! Creates a flow, and allocates a source port for it if it needs one. The last lookup must have
//! been for its key.

use swarm_abi::conntrack::table::Way;
use swarm_abi::conntrack::tcp_state;
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::{FLOW_DSR, FLOW_SYN_DATA, Flow};
use swarm_abi::verdict::DropReason;

use super::ct_scratch::found;
use super::{Kind, collision, fragments, snat_ports, snat_preferred, table};
use crate::global::global;
use crate::observe::explain::Reason;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::shared::{Shared, field, store};

/// How many ports are tried for one flow before its packet is dropped.
const ATTEMPTS: u64 = 48;
/// After so many attempts a new flow takes the port of any flow that is not established. Without
/// that, a task that opens flows faster than they end would keep all others of its node from a
/// server. It also takes a published port then, because a published range may cover all SNAT ports.
const ATTEMPTS_BEFORE_EVICTION: u32 = 24;

/// Creates the flow in `this`. It gets another source port if its replies could not be told apart
/// from those of an existing flow.
#[global(create_flow)]
pub fn create(cx: &mut Context, packet: Packet, kind: Kind) -> Result<(), DropReason> {
    collision::remove_previous(cx);
    let has_port = kind != Kind::Nat || snat_preferred::prepare(cx, packet);
    // Linux 6.1 follows a counter on the stack only if it has 64 bits.
    for attempt in 0..ATTEMPTS {
        if try_port(cx, packet, kind, attempt as u32, has_port) {
            Reason::Opened.note_with(u16::from_be(cx.ct.this.value.sport_be).into(), 0);
            if cx.fragment {
                fragments::store_first(cx, kind);
            }
            return Ok(());
        }
    }
    Err(DropReason::PortsExhausted)
}

/// Makes one attempt. `has_port`: the first one keeps the port that the flow has.
#[global]
fn try_port(cx: &mut Context, packet: Packet, kind: Kind, attempt: u32, has_port: bool) -> bool {
    let spares_others = attempt < ATTEMPTS_BEFORE_EVICTION;
    if attempt > 0 || !has_port {
        if ipproto::is_portless(cx.ct.this.key.proto) {
            return false;
        }
        let port_be = snat_ports::candidate(cx, attempt, kind == Kind::Nat);
        cx.ct.set_source_port(port_be);
        if kind == Kind::Nat && collision::is_host_port(cx, packet, spares_others) {
            return false;
        }
    }
    collision::free_reply_key(cx, kind, if spares_others { cx.now_s() } else { u32::MAX })
        && insert(cx, kind)
}

/// Inserts the flow in `this`, whose reply key is in `other`.
#[global(insert_translated)]
fn insert(cx: &mut Context, kind: Kind) -> bool {
    let Some(flow) = begin(cx, kind, 0) else {
        return false;
    };
    flow.translate(&cx.ct.this.value);
    store!(flow.backend_be, cx.ct.this.value.backend_be());
    store!(flow.stamp, cx.now_s());
    if !table::claim_reply(&cx.ct.other.key, kind, cx.ct.found.slot) {
        table::abandon(cx.ct.found.slot);
        cx.ct.found.way = Way::FREE;
        return false;
    }
    table::publish(&cx.ct.found);
    true
}

/// Creates a flow with the key in `this` that is forwarded to a backend on another node. `state`:
/// what is known of it besides this packet.
#[global]
pub fn create_forwarded(cx: &mut Context, backend_be: u32, state: u8, outer_sport_be: u16) {
    collision::remove_previous(cx);
    if let Some(flow) = begin(cx, Kind::Port, state) {
        store!(flow.backend_be, backend_be);
        store!(flow.outer_sport_be, outer_sport_be);
        table::publish(&cx.ct.found);
        Reason::Opened.note_with(u16::from_be(cx.tuple.sport_be).into(), 0);
    }
}

/// Claims a slot, and writes what the first packet says about its flow.
#[inline(always)]
fn begin(cx: &mut Context, kind: Kind, state: u8) -> Option<&'static Shared<Flow>> {
    table::claim(cx, kind);
    let flow = found(cx)?;
    let has_data = tcp::is_syn(cx.tcp_flags) && cx.has_payload();
    let of_data = if has_data { FLOW_SYN_DATA } else { 0 };
    store!(
        flow.state,
        state | of_data | tcp_state::initial(cx.tcp_flags)
    );
    store!(
        flow.acked,
        if state & FLOW_DSR == 0 {
            cx.acked
        } else {
            cx.seq
        }
    );
    store!(flow.reply_acked, cx.seq);
    store!(flow.seen_s, cx.now_s());
    Some(flow)
}

/// Records that the client of the flow that was found now sends through the node in `this`. The
/// replies must return through the same node.
#[global]
pub fn set_ingress_node(cx: &Context) {
    if let Some(flow) = found(cx).filter(|flow| !flow.is_forwarded()) {
        store!(flow.to.node, cx.ct.this.value.node);
        field!(flow.serial).add(1);
    }
}
