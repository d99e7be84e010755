//! The packets of sockets that have got a backend of a VIP. They go from task to task, and are
//! counted for the service as those of a translated flow are.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::helpers::bpf_get_socket_cookie;
use core::hint::black_box;
use swarm_common::hdr::{ipproto, tcp};
use swarm_common::maps::{ServiceStatsKey, SocketLbRecord, SocketLbState};

use crate::conntrack;
use crate::forward::flow_notes;
use crate::ip::{Family, Ip};
use crate::maps::{TCP_SOCKETS, UDP_SOCKETS};
use crate::observe::service_stats;
use crate::packet::{Packet, Segment};
use crate::socket::state;

#[inline(always)]
fn sender(packet: Packet) -> Option<&'static mut SocketLbState> {
    state::of_packet(packet).filter(|state| state::is_sent_to(packet, state.backend, state.port_be))
}

/// Whether a packet goes to the backend that its socket has got.
#[inline(always)]
pub fn is_balanced(packet: Packet) -> bool {
    is_of_balanced_socket(packet.skb()) != 0
}

/// A global BPF function, for a stack frame of its own.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn is_of_balanced_socket(skb: *mut __sk_buff) -> u32 {
    sender(Packet::new(black_box(skb))).is_some().into()
}

/// Counts such a packet, and does nothing for others.
#[inline(always)]
pub fn count_packet(packet: Packet) {
    black_box(count_socket_packet(packet.skb()));
}

#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn count_socket_packet(skb: *mut __sk_buff) -> u32 {
    let packet = Packet::new(black_box(skb));
    let Some(state) = sender(packet) else {
        return 0;
    };
    let Ok(parsed) = Ip::parse(packet) else {
        return 0;
    };
    let backend = ServiceStatsKey {
        service: state.service,
        backend_be: Ip::narrow(state.backend),
    };
    let segment = Segment {
        flags: parsed.tcp_flags,
        is_request: parsed.is_request,
        seq: parsed.seq,
        acked: parsed.acked,
    };
    let port = u16::from_be(parsed.tuple.sport_be);
    service_stats::segment(backend, packet.len(), false, &segment);
    flow_notes::counted(backend);
    if !tcp::is_syn(segment.flags) {
        note_activity(packet, state, port);
    }
    1
}

/// Writes the time into the socket's record. A UDP socket gets its record here.
#[inline(always)]
fn note_activity(packet: Packet, state: &SocketLbState, port: u16) {
    // SAFETY: valid context.
    let cookie = unsafe { bpf_get_socket_cookie(packet.context()) };
    let seen_s = conntrack::now_s();
    if state.proto != ipproto::TCP {
        let record = SocketLbRecord {
            state: *state,
            seen_s,
            port,
            tcp_state: 0,
        };
        // A full map evicts.
        let _full = UDP_SOCKETS.insert(&cookie, &record, 0);
    } else if let Some(record) = TCP_SOCKETS.get_ptr_mut(&cookie) {
        // SAFETY: plain data. An element that is given to another socket meanwhile is as new.
        unsafe { (*record).seen_s = seen_s };
    }
}
