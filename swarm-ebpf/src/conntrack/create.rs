//! Creates a flow, and allocates a source port for it if it needs one. The last lookup must have
//! been for its key.

use swarm_abi::conntrack::port_reuse::{ATTEMPTS, Rank};
use swarm_abi::conntrack::table::Way;
use swarm_abi::conntrack::{tcp_state, timeout};
use swarm_abi::hdr::tcp;
use swarm_abi::maps::{FLOW_DSR, FLOW_SYN_DATA, Flow};
use swarm_abi::verdict::DropReason;

use super::ct_scratch::found;
use super::{Kind, collision, establish, fragments, port_search, snat_preferred, table};
use crate::global::global;
use crate::observe::explain::Reason;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::shared::{Shared, field, load, store};

/// How often an insertion is tried that other CPUs may have spoilt.
const INSERTIONS: u64 = 3;

/// Creates the flow in `this`. It gets another source port if its replies could not be told apart
/// from those of an existing flow.
#[global(create_flow)]
pub fn create(cx: &mut Context, packet: Packet, kind: Kind) -> Result<(), DropReason> {
    collision::remove_previous(cx);
    if !establish::admits(cx, kind) {
        return Err(DropReason::TableFull);
    }
    cx.ct.best_rank = Rank::TAKEN;
    let has_port = kind != Kind::Nat || snat_preferred::prepare(cx, packet);
    // Linux 6.1 follows a counter on the stack only if it has 64 bits.
    for attempt in 0..u64::from(ATTEMPTS) {
        if port_search::try_port(cx, packet, kind, attempt as u32, has_port) && place(cx, kind)? {
            Reason::Opened.note_with(u16::from_be(cx.ct.this.value.sport_be).into(), 0);
            if cx.fragment {
                fragments::store_first(cx, kind);
            }
            return Ok(());
        }
    }
    Err(DropReason::PortsExhausted)
}

/// Inserts the flow in `this`, or joins its twin. Returns `false` if another flow has taken its port.
#[global(place_translated)]
fn place(cx: &mut Context, kind: Kind) -> Result<bool, DropReason> {
    let mut inserted = None;
    for _ in 0..INSERTIONS {
        // The table is full only if no try has got a slot.
        inserted = insert(cx, kind).or(inserted);
        if inserted == Some(true) || join_twin(cx, kind) {
            return Ok(true);
        }
        collision::remove_previous(cx);
    }
    inserted.ok_or(DropReason::TableFull)
}

/// Returns `None` if the flow has got no slot, and `false` if another one has either of its keys.
#[global(insert_translated)]
fn insert(cx: &mut Context, kind: Kind) -> Option<bool> {
    let flow = begin(cx, kind, 0)?;
    flow.translate(&cx.ct.this.value);
    store!(flow.backend_be, cx.ct.this.value.backend_be());
    store!(flow.stamp, cx.now_s());
    cx.ct.write_reply_key();
    let is_published =
        table::claim_reply(&cx.ct.other.key, kind, cx.ct.found.slot) && table::publish_alone(cx);
    if !is_published {
        table::abandon(cx.ct.found.slot, false);
        cx.ct.found.way = Way::FREE;
    }
    Some(is_published)
}

/// Looks up the key in `this` again. If another CPU has made the same flow meanwhile, the packet gets
/// that one's source port.
#[global]
fn join_twin(cx: &mut Context, kind: Kind) -> bool {
    table::find(&cx.ct.this.key, kind, &mut cx.ct.found);
    let (Some(twin), value) = (found(cx), &cx.ct.this.value) else {
        return false;
    };
    let port_be = load!(twin.to.sport_be);
    let is_same = load!(twin.to.vni) == value.vni
        && load!(twin.to.dst) == value.dst
        && load!(twin.to.src) == value.src
        && !tcp_state::is_closed(load!(twin.state))
        && !timeout::is_stale(&twin.snapshot(), cx.now_s())
        && cx.ct.found.is_current();
    if is_same {
        cx.ct.set_source_port(port_be);
    }
    is_same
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
