//! Admits, establishes and closes flows, and keeps their counts. `swarm_abi::conntrack::admission` has
//! the rules.

use swarm_abi::conntrack::table::tick;
use swarm_abi::conntrack::{admission, tcp_state, timeout};
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{FLOW_CONTINUED, Flow, QuotaKey};

use super::ct_scratch::found;
use super::{Kind, quota, table};
use crate::config;
use crate::global::global;
use crate::observe::explain::Reason;
use crate::scratch::Context;
use crate::shared::{Shared, field, load, store};

/// Whether a translated flow with the key in `this` may begin.
#[global(admits_flow)]
pub fn admits(cx: &Context, kind: Kind) -> bool {
    let key = &cx.ct.this.key;
    key.proto != ipproto::TCP
        || !table::occupancy(kind).limits_opening()
        || quota::is_below(key, kind as u32, 0, config::flows_per_client())
}

/// Establishes the flow that was found, if it may be. Returns `false` if it was refused and is gone.
#[global(confirm_flow)]
pub fn confirm(cx: &mut Context) -> bool {
    let Some(flow) = found(cx) else {
        return false;
    };
    let (kind, is_tcp) = (flow.kind(), load!(flow.proto) == ipproto::TCP);
    let occupancy = table::occupancy(kind);
    if !is_tcp && occupancy.is_busy() && !timeout::is_stream(&flow.snapshot(), cx.now_s()) {
        return true;
    }
    let limit = if occupancy.limits_establishing(&flow.snapshot()) {
        config::flows_per_client()
    } else {
        u32::MAX
    };
    flow.write_key(&mut cx.ct.other.key);
    if kind == Kind::Nat && is_tcp {
        quota::release(&cx.ct.other.key, QuotaKey::HALF_OPEN, 0);
    }
    if !quota::charge(&cx.ct.other.key, kind as u32, load!(flow.state), limit) {
        Reason::OverQuota.note();
        let is_refused = admission::must_be_established(&flow.snapshot());
        return !(is_refused && table::remove(&mut cx.ct.found));
    }
    if table::establish(&mut cx.ct.found, kind) {
        store!(
            flow.flags,
            (load!(flow.flags) & !Flow::CHALLENGED) | Flow::ESTABLISHED
        );
        field!(flow.state).update(load!(flow.state) | FLOW_CONTINUED);
        Reason::Established.note();
    } else {
        quota::release(&cx.ct.other.key, kind as u32, load!(flow.state));
    }
    true
}

/// Makes the established flow that was found evictable. Retransmitted packets still find it.
#[global(close_flow)]
pub fn close(cx: &mut Context) {
    let Some(flow) = found(cx) else {
        return;
    };
    store!(flow.flags, load!(flow.flags) & !Flow::ESTABLISHED);
    flow.write_key(&mut cx.ct.other.key);
    let (kind, state) = (flow.kind(), load!(flow.state));
    let (way, now) = (cx.ct.found.way, tick(cx.now_ns()));
    let closed = if is_last_packet(cx, flow) {
        way.spent(now)
    } else {
        way.used(now)
    };
    if cx.ct.found.change(closed) {
        table::count(kind, -1);
        quota::release(&cx.ct.other.key, kind as u32, state);
        Reason::Closed.note();
    }
}

/// Notes in the way of the flow that was found whether it waits for another packet, unless it is
/// established.
#[global(renew_flow)]
pub fn renew(cx: &mut Context) {
    let (way, now) = (cx.ct.found.way, tick(cx.now_ns()));
    let Some(flow) = found(cx).filter(|_| !way.is_established()) else {
        return;
    };
    if is_last_packet(cx, flow) {
        if way.is_waiting(now) {
            cx.ct.found.change(way.spent(now));
        }
    } else if way.is_due(now) {
        cx.ct.found.change(way.used(now));
    }
}

#[inline(always)]
fn is_last_packet(cx: &Context, flow: &Shared<Flow>) -> bool {
    tcp_state::is_last_packet(load!(flow.state), cx.tcp_flags, cx.has_payload())
}
