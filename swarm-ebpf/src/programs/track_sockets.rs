//! Keeps `tcp_sockets`: a record for each TCP socket that has got a backend of a VIP, from its SYN
//! until it is closed. The kernel reports later changes of state for these sockets only. It also
//! notes the listeners that are bound to a device.

use aya_ebpf::bindings::{
    BPF_SOCK_OPS_STATE_CB, BPF_SOCK_OPS_STATE_CB_FLAG, BPF_SOCK_OPS_TCP_CONNECT_CB,
    BPF_SOCK_OPS_TCP_LISTEN_CB, BPF_TCP_CLOSE, BPF_TCP_SYN_SENT, bpf_sock,
};
use aya_ebpf::helpers::{bpf_get_netns_cookie, bpf_get_socket_cookie};
use aya_ebpf::macros::sock_ops;
use aya_ebpf::programs::SockOpsContext;
use core::ffi::c_void;
use swarm_abi::maps::SocketLbRecord;

use crate::maps::{self, TCP_SOCKETS};
use crate::shared::{Shared, SharedMap, field, load, store};
use crate::socket::state;

#[sock_ops]
pub fn track_sockets(context: SockOpsContext) -> u32 {
    match context.op() {
        BPF_SOCK_OPS_TCP_CONNECT_CB => insert(&context),
        BPF_SOCK_OPS_STATE_CB => change(&context, context.arg(1)),
        BPF_SOCK_OPS_TCP_LISTEN_CB => note_listener(&context),
        _ => {}
    }
    1
}

#[inline(always)]
fn cookie(context: &SockOpsContext) -> u64 {
    // SAFETY: valid context.
    unsafe { bpf_get_socket_cookie(context.ops.cast()) }
}

#[inline(always)]
fn socket(context: &SockOpsContext) -> *mut c_void {
    // SAFETY: the kernel passes a valid context.
    let place = unsafe { &raw const (*context.ops).__bindgen_anon_2 };
    // SAFETY: as above; this pointer is all that the union has.
    unsafe { *place.cast::<*mut c_void>() }
}

/// See [`swarm_abi::maps::Hints::bound_listeners`].
#[inline(always)]
fn note_listener(context: &SockOpsContext) {
    // SAFETY: null, or valid while the program runs.
    let listener = unsafe { Shared::from_ptr(socket(context).cast::<bpf_sock>()) };
    if listener.is_some_and(|it| load!(it.bound_dev_if) != 0)
        && let Some(hints) = maps::hints()
    {
        // SAFETY: valid context.
        let cookie = (unsafe { bpf_get_netns_cookie(context.ops.cast()) }) as u32;
        field!(hints.bound_listeners)
            .at(cookie as usize)
            .set(cookie);
    }
}

#[inline(always)]
fn insert(context: &SockOpsContext) {
    let state = state::of_socket(socket(context));
    let Some(state) = state.filter(|state| load!(state.backend) != load!(state.client)) else {
        return;
    };
    // Other programs may have asked for other calls.
    let flags = context.cb_flags() | BPF_SOCK_OPS_STATE_CB_FLAG;
    if context.set_cb_flags(flags as i32).is_ok() {
        let record = SocketLbRecord {
            state: state.snapshot(),
            seen_s: load!(state.opened_s),
            port: context.local_port() as u16,
            tcp_state: BPF_TCP_SYN_SENT as u16,
        };
        // In a full map the connection works, and the agent does not know of it.
        let _full = TCP_SOCKETS.insert(&cookie(context), &record, 0);
    }
}

#[inline(always)]
fn change(context: &SockOpsContext, tcp_state: u32) {
    let cookie = cookie(context);
    if tcp_state == BPF_TCP_CLOSE {
        let _of_another_program = TCP_SOCKETS.remove(&cookie);
    } else if let Some(record) = TCP_SOCKETS.shared(&cookie) {
        store!(record.tcp_state, tcp_state as u16);
    }
}
