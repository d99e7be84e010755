//! What socket-level load balancing keeps with a task's socket.

use core::ffi::c_void;
use swarm_abi::maps::SocketLbState;

use super::SockAddr;
use super::sk_lookup::Query;
use crate::global::global;
use crate::packet::{Packet, Parsed};
use crate::scratch;

#[cfg(target_arch = "bpf")]
mod storage {
    use aya_ebpf::btf_maps::SkStorage;
    use aya_ebpf::helpers::generated::bpf_sk_storage_get;
    use aya_ebpf::macros::btf_map;
    use core::ffi::c_void;
    use core::ptr;
    use swarm_abi::maps::SocketLbState;

    #[btf_map(name = "connected")]
    static SOCKET_LB_STATE: SkStorage<SocketLbState> = SkStorage::new();

    /// `create`: zeros if nothing is kept yet. aya has this call for socket programs only.
    #[inline(always)]
    pub fn get(socket: *mut c_void, create: bool) -> Option<&'static mut SocketLbState> {
        let map = (&raw const SOCKET_LB_STATE).cast_mut().cast();
        // SAFETY: the socket of the program's context. The flag to create is 1 (linux/bpf.h).
        let state = unsafe { bpf_sk_storage_get(map, socket, ptr::null_mut(), create.into()) };
        // SAFETY: null, or plain data that lives as long as the socket.
        unsafe { state.cast::<SocketLbState>().as_mut() }
    }
}

/// The host has no sockets.
#[cfg(not(target_arch = "bpf"))]
mod storage {
    pub fn get(_: *mut super::c_void, _: bool) -> Option<&'static mut super::SocketLbState> {
        None
    }
}

use self::storage::get;

/// What is kept with the socket of a call. `create`: zeros if nothing is yet.
#[inline(always)]
pub fn of_call(sock: SockAddr, create: bool) -> Option<&'static mut SocketLbState> {
    get(
        core::ptr::from_ref(sock.socket()?).cast_mut().cast(),
        create,
    )
}

/// The state of the socket that has sent a packet, if it has got a backend.
#[inline(always)]
pub fn of_packet(packet: Packet) -> Option<&'static mut SocketLbState> {
    of_socket(packet.socket())
}

/// The same for a socket, which may be null.
#[inline(always)]
pub fn of_socket(socket: *mut c_void) -> Option<&'static mut SocketLbState> {
    if socket.is_null() {
        return None;
    }
    get(socket, false).filter(|state| state.port_be != 0 && state.is_host == 0)
}

/// The state of a task's or a host process's socket that sends this SYN to the backend it has got.
#[inline(always)]
pub fn of_syn(packet: Packet, parsed: &Parsed) -> Option<&'static mut SocketLbState> {
    let socket = Some(packet.socket()).filter(|socket| !socket.is_null())?;
    get(socket, false)
        .filter(|state| parsed.tuple.dst == state.backend && parsed.tuple.dport_be == state.port_be)
}

/// Copies the state of the socket that waits for the reply of a query, in a task's namespace or
/// else in the node's. Returns `false` unless it is connecting to a backend that it has got.
#[inline(always)]
pub fn copy_of_connecting(
    packet: Packet,
    query: &mut Query,
    netns_id: Option<u32>,
    place: &mut SocketLbState,
) -> bool {
    query.with_connecting(packet.context(), netns_id, |socket| {
        let state = get(socket, false).filter(|state| state.port_be != 0);
        state.map(|state| scratch::copy(place, state)).is_some()
    })
}

/// Whether the sender of a packet to a VIP has got its own task as the backend.
#[global]
pub fn has_chosen_itself(packet: Packet, parsed: &Parsed) -> bool {
    of_packet(packet).is_some_and(|state| {
        state.backend == state.client
            && parsed.tuple.dst == state.vip
            && parsed.tuple.dport_be == state.port_be
    })
}
