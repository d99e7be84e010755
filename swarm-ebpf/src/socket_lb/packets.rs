//! The packets of sockets that have got a backend of a VIP. They go from task to task, and are
//! counted for the service as those of a translated flow are.

use aya_ebpf::helpers::bpf_get_socket_cookie;
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::{ServiceStatsKey, SocketLbState};

use crate::global::global;
use crate::maps::{TCP_SOCKETS, UDP_SOCKETS};
use crate::observe::service_stats;
use crate::packet::Packet;
use crate::scratch::{self, Context};
use crate::shared::{Shared, SharedMap, load, store};
use crate::socket::state;

#[inline(always)]
fn sender(cx: &Context, packet: Packet) -> Option<&'static Shared<SocketLbState>> {
    state::of_packet(packet).filter(|state| {
        cx.tuple.dst == load!(state.backend) && cx.tuple.dport_be == load!(state.port_be)
    })
}

/// Whether a packet goes to the backend that its socket has got.
#[global(is_of_balanced_socket)]
pub fn is_balanced(cx: &Context, packet: Packet) -> bool {
    sender(cx, packet).is_some()
}

/// Counts such a packet, and does nothing for others.
#[global(count_socket_packet)]
pub fn count_packet(cx: &mut Context, packet: Packet) {
    let Some(state) = sender(cx, packet) else {
        return;
    };
    let backend = ServiceStatsKey {
        service: load!(state.service),
        backend_be: load!(state.backend_be),
    };
    service_stats::segment(cx, backend, packet.len(), false);
    cx.notes.backend = backend;
    if !tcp::is_syn(cx.tcp_flags) {
        note_activity(cx, packet, state, u16::from_be(cx.tuple.sport_be));
    }
}

/// Writes the time into the socket's record. A UDP socket gets its record here.
#[inline(always)]
fn note_activity(cx: &Context, packet: Packet, state: &Shared<SocketLbState>, port: u16) {
    if load!(state.proto) == ipproto::TCP {
        return note_segment(cx, packet);
    }
    let Some(mut record) = scratch::keys().and_then(|keys| keys.socket.borrow()) else {
        return;
    };
    state.copy_to(&mut record.state);
    (record.seen_s, record.port, record.tcp_state) = (cx.now_s(), port, 0);
    // A full map evicts.
    let _full = UDP_SOCKETS.insert(&cookie(packet), &*record, 0);
}

/// Writes the time into the record of a TCP socket.
#[inline(always)]
pub fn note_segment(cx: &Context, packet: Packet) {
    // An element that is given to another socket meanwhile is as new.
    if let Some(record) = TCP_SOCKETS.shared(&cookie(packet)) {
        store!(record.seen_s, cx.now_s());
    }
}

#[inline(always)]
fn cookie(packet: Packet) -> u64 {
    // SAFETY: valid context.
    unsafe { bpf_get_socket_cookie(packet.context()) }
}
