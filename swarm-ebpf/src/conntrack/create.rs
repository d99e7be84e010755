//! Creates a flow, and allocates a source port for it if it needs one.

use swarm_abi::Addr;
use swarm_abi::conntrack::tcp_state;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::FLOW_DSR;
use swarm_abi::verdict::DropReason;

use super::ct_scratch::Scratch;
use super::table::{Kind, Port};
use super::{collision, fragments, lookup, now_s, snat_ports, snat_preferred, unconfirmed};
use crate::global::global;
use crate::observe::explain::Reason;
use crate::packet::{Packet, Parsed};

/// How many ports are tried for one flow before its packet is dropped.
const ATTEMPTS: u32 = 48;

/// After so many attempts a new flow takes the port of any flow that is not established. Without
/// that, a task that opens flows faster than they end would keep all others of its node from a
/// server. It also takes a published port then, because a published range may cover all SNAT ports.
const ATTEMPTS_BEFORE_EVICTION: u32 = 24;

/// Creates the flow in `scratch.this`. It gets another source port if its replies could not be told
/// apart from those of an existing flow.
#[inline(always)]
pub fn create<K: Kind>(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &Parsed,
) -> Result<(), DropReason> {
    scratch.note_first_segment(parsed);
    if !K::KEEPS_PORT {
        scratch.has_port = snat_preferred::prepare(packet);
    }
    if !K::create(packet, parsed.tcp_flags) {
        return Err(DropReason::PortsExhausted);
    }
    Reason::Opened.note_with(u16::from_be(scratch.this.value.sport_be).into(), 0);
    if parsed.fragment {
        fragments::store_first(parsed, K::NUMBER);
    }
    Ok(())
}

/// Returns `false` if no port is free. Only flows that get the node's address need `packet`.
#[inline(always)]
pub fn insert<K: Kind>(packet: Packet, scratch: &mut Scratch, tcp_flags: u8) -> bool {
    let now_s = now_s();
    if K::KEEPS_PORT {
        collision::remove_previous::<K>(scratch); // `snat_preferred::prepare` does it for the others
    }
    let state = tcp_state::initial(tcp_flags) | scratch.this.value.state & FLOW_DSR;
    scratch.this.value.touch(state, now_s);
    let has_port = K::KEEPS_PORT || scratch.has_port;
    for attempt in 0..ATTEMPTS {
        let is_chosen = attempt > 0 || !has_port;
        if is_chosen && !choose_port(attempt, !K::KEEPS_PORT) {
            return false;
        }
        let spares_others = attempt < ATTEMPTS_BEFORE_EVICTION;
        let is_taken =
            !K::KEEPS_PORT && is_chosen && collision::is_host_port(packet, spares_others);
        let judged_at_s = if spares_others { now_s } else { u32::MAX };
        if !is_taken && K::claim(judged_at_s) {
            unconfirmed::insert::<K>(&scratch.this);
            return true;
        }
    }
    false
}

/// Gives the new flow the source port of this attempt. Returns `false` if its protocol has none.
#[global]
fn choose_port(attempt: u32, is_snat: bool) -> bool {
    let Ok(scratch) = super::scratch() else {
        return false;
    };
    let proto = scratch.this.key.proto;
    if ipproto::is_portless(proto) {
        return false;
    }
    let port_be = if proto == ipproto::TCP && is_snat {
        snat_ports::tcp_candidate(attempt, scratch.pool)
    } else {
        snat_ports::candidate(attempt, is_snat, proto == ipproto::TCP)
    };
    scratch.set_source_port(port_be);
    true
}

/// Records that the client of a known flow now sends through another node. The replies must return
/// through the same node.
#[inline(always)]
pub fn set_ingress_node(scratch: &mut Scratch, node: &Addr) {
    scratch.other.value.node = *node;
    replace_ingress_node();
}

/// The same with the node in `scratch.other`.
#[global]
fn replace_ingress_node() {
    if let Ok(scratch) = super::scratch()
        && lookup::find::<Port>(scratch)
    {
        scratch.this.value.node = scratch.other.value.node;
        collision::replace::<Port>(scratch);
    }
}
