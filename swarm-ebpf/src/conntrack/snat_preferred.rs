//! The source port that an outbound flow gets before any of the SNAT range (`snat_ports`) is tried.
//!
//! - UDP keeps the task's own port where that is safe, because SIP, RTP and TURN announce it.
//! - Other flows get a port above the node's ephemeral range while one is free, because stateless
//!   firewalls admit replies only to ports from 32768 up.

use swarm_abi::config::FIRST_UNPRIVILEGED_PORT;
use swarm_abi::conntrack::timeout;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{
    FLOW_FORWARD, FlowKey, FlowValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, MASQUERADE_VNI,
};

use super::ct_scratch::{Scratch, scratch};
use super::snat_ports::{self, Pool};
use super::table::{Kind, Nat, Port, read_established, read_unconfirmed};
use super::{collision, now_s, quota, unconfirmed};
use crate::global::global;
use crate::packet::Packet;

use crate::{config, maps};

/// How many high ports are tried for one flow.
const HIGH_ATTEMPTS: u32 = 12;
/// Seconds for which a server keeps a closed connection (`TCP_TIMEWAIT_LEN`, net/tcp.h).
const TIME_WAIT_S: u32 = 60;

/// Begins the new flow in the scratch memory, and gives it a preferred source port. Returns `false`
/// if there is none.
#[global(prepare_snat)]
pub fn prepare(packet: Packet) -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    collision::remove_previous::<Nat>(scratch);
    let proto = scratch.this.key.proto;
    if ipproto::is_portless(proto) {
        return true;
    }
    let is_over_limit = proto == ipproto::TCP && quota::charge_half_open(scratch);
    scratch.pool = if is_over_limit {
        Pool::HalfOpen
    } else {
        Pool::Normal
    };
    if is_over_limit || !leaves_swarm(scratch) {
        return false;
    }
    (proto == ipproto::UDP && keep_source_port(packet))
        || (config::prefers_high_ports() && (0..HIGH_ATTEMPTS).any(|_| try_high_port(packet)))
}

/// Whether the new flow leads out of the swarm. Another node drops datagrams that come from a node
/// and from a port that it publishes (`policy::check_client_source`), except from the SNAT range.
#[inline(always)]
fn leaves_swarm(scratch: &Scratch) -> bool {
    scratch.this.value.vni == MASQUERADE_VNI && !maps::is_peer(&scratch.this.key.dst)
}

#[global]
fn keep_source_port(packet: Packet) -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    may_keep(packet.ifindex(), &scratch.this.key)
        && !collision::is_host_port(packet, false)
        && !has_client(scratch)
        && free_reply_direction(scratch)
}

/// Whether the task behind an interface may send from this UDP port of the node: the port is
/// published and leads to the same port of that task, or nothing else gets it by chance.
#[inline(always)]
fn may_keep(ifindex: u32, key: &FlowKey) -> bool {
    let port_be = key.sport_be;
    let Some(port) = maps::published_port(ipproto::UDP, port_be) else {
        let kept = u32::from(FIRST_UNPRIVILEGED_PORT)..config::kept_ports_end();
        return kept.contains(&u16::from_be(port_be).into());
    };
    let task = maps::interface(ifindex, !key.src.is_v4());
    port.target_port_be == port_be
        && task.is_some_and(|task| {
            port.service == task.ingress_ports || port.service == task.host_ports
        })
}

/// Whether the peer is a client of this published port, and another task serves it.
#[inline(always)]
fn has_client(scratch: &mut Scratch) -> bool {
    scratch.this.reverse_into(&mut scratch.other);
    scratch.other.key.vni = INGRESS_FORWARD_VNI;
    scratch.other.key.direction = FLOW_FORWARD;
    if !is_live::<Port>(scratch) {
        return false;
    }
    let flow = &scratch.other.value;
    // The flow to a task of another node has no translation.
    flow.vni == INGRESS_RETURN_VNI || has_task(flow)
}

/// Returns `false` if another task gets the peer's datagrams to this port. The flow of a task that
/// is gone is removed, so that its successor gets the port at once.
#[inline(always)]
fn free_reply_direction(scratch: &mut Scratch) -> bool {
    scratch.this.reverse_into(&mut scratch.other);
    if !is_live::<Nat>(scratch) || scratch.other.value.is_reply_to(&scratch.this.key) {
        return true;
    }
    if has_task(&scratch.other.value) {
        return false;
    }
    let _gone = Nat::established().remove(&scratch.other.key);
    unconfirmed::remove::<Nat>(&scratch.other.key);
    true
}

/// Reads the UDP flow with the key in `scratch.other`, unless it has timed out.
#[inline(always)]
fn is_live<K: Kind>(scratch: &mut Scratch) -> bool {
    read_established(K::established(), &mut scratch.other).is_some()
        || (read_unconfirmed(K::unconfirmed(), &mut scratch.other).is_some()
            && !timeout::is_stale(&scratch.other.value, ipproto::UDP, now_s()))
}

/// Whether the task to which packets from outside are translated still exists.
#[inline(always)]
fn has_task(flow: &FlowValue) -> bool {
    maps::has_endpoint(flow.vni, &flow.dst)
}

/// There are few high ports. One that the server may still have is left alone, so a high rate of
/// connections to one server spills over into the SNAT range and does not meet TIME_WAIT.
#[global]
fn try_high_port(packet: Packet) -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    scratch.set_source_port(snat_ports::high());
    scratch.this.reverse_into(&mut scratch.other);
    let is_tcp = scratch.this.key.proto == ipproto::TCP;
    let is_used = read_unconfirmed(Nat::unconfirmed(), &mut scratch.other).is_some() && {
        let now_s = now_s();
        let former = &scratch.other.value;
        !timeout::is_port_reusable(former, now_s)
            || (is_tcp && timeout::idle_s(former, now_s) <= TIME_WAIT_S)
    };
    let is_taken = is_used
        || Nat::established().get_ptr(&scratch.other.key).is_some()
        || collision::is_host_port(packet, true);
    !is_taken
}

/// Whether the flow in the scratch memory has kept its port, and a datagram from outside is no
/// longer for it: its task is gone, and the port may be published for a successor, or a process of
/// the node has bound the port since.
#[global]
pub fn is_kept_port_superseded(packet: Packet) -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    let (key, value) = (&scratch.this.key, &scratch.this.value);
    if key.dport_be != value.dport_be {
        return false;
    }
    if !has_task(value) {
        return true;
    }
    scratch
        .query
        .set([&key.src, &key.dst], (key.sport_be, key.dport_be))
        .is_received(packet.context(), ipproto::UDP)
}
