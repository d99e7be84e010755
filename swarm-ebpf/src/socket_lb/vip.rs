//! VIPs that are translated in a task's socket: once when it connects with TCP, or for each
//! datagram that names its receiver. The packets then go from task to task, without a flow.
//!
//! Whatever is not translated here is translated in each packet (`nat::vip`): pings, services
//! without backends, connected datagram sockets, which could not follow when their backend goes,
//! and all but the first address and port that a datagram socket names.

use aya_ebpf::btf_maps::SkStorage;
use aya_ebpf::helpers::bpf_get_prandom_u32;
use aya_ebpf::macros::btf_map;
use aya_ebpf::programs::SockAddrContext;
use core::hint::black_box;
use swarm_common::Addr;
use swarm_common::hdr::ipproto;
use swarm_common::lb::maglev_slot;
use swarm_common::maps::{
    BackendKey, CLIENT_AFFINITY, FlowKey, MAGLEV_SIZE, MaglevKey, ServiceStatsKey, SocketLbKey,
    SocketLbState, SocketLbValue,
};
use swarm_common::verdict::{Program, Verdict};

use crate::ip::{Family, Ip};
use crate::observe::{counters, service_stats, trace};
use crate::socket::SockAddr;
use crate::{lb, maps};

#[btf_map(name = "connected")]
static SOCKET_LB_STATE: SkStorage<SocketLbState> = SkStorage::new();

/// What is kept with a socket. `CREATE`: zeros if nothing is yet.
#[inline(always)]
fn storage<const CREATE: bool>(sock: SockAddr) -> Option<&'static mut SocketLbState> {
    let context = SockAddrContext::new(sock.context().cast());
    let element = if CREATE {
        // SAFETY: the context of the running program.
        unsafe { SOCKET_LB_STATE.get_or_insert_ptr_mut(&context, None) }
    } else {
        // SAFETY: as above.
        unsafe { SOCKET_LB_STATE.get_ptr_mut(&context) }
    };
    // SAFETY: null, or memory of the socket, which is locked while a program writes to it.
    unsafe { element.as_mut() }
}

/// The same, if the socket's address is one that stands for a VIP.
#[inline(always)]
fn of_backend(sock: SockAddr) -> Option<&'static mut SocketLbState> {
    let (state, addr) = (storage::<false>(sock)?, sock.addr());
    (state.port_be == sock.port_be() && (state.backend == addr || state.former == addr))
        .then_some(state)
}

/// Points a socket whose destination is such a VIP at a backend.
#[inline(always)]
pub fn to_backend(sock: SockAddr, program: Program) {
    if let Some(state) = of_backend(sock) {
        // The process names the backend itself, and has to see the replies come from there.
        state.port_be = 0;
    }
    let is_datagram = program == Program::Sendmsg4;
    if sock.proto()
        != if is_datagram {
            ipproto::UDP
        } else {
            ipproto::TCP
        }
    {
        return;
    }
    let (netns, addr) = (sock.netns(), sock.addr());
    let entry = maps::socket_lb(&SocketLbKey { netns, addr });
    let Some(entry) = entry.filter(|found| found.service.backend_count != 0) else {
        return;
    };
    let backend = if is_datagram {
        for_datagram(sock, &entry)
    } else {
        for_connection(sock, &entry)
    };
    if let Some(backend) = backend {
        sock.set(backend, sock.port_be());
        counters::verdict(program, Verdict::Shortcut, 0);
        trace::socket(
            sock,
            program,
            entry.client,
            (addr, sock.port_be()),
            Verdict::Shortcut,
        );
    }
}

#[inline(always)]
fn hash(entry: &SocketLbValue) -> u32 {
    if entry.service.flags & CLIENT_AFFINITY == 0 {
        // SAFETY: no arguments.
        return unsafe { bpf_get_prandom_u32() };
    }
    let src = entry.client;
    FlowKey {
        src,
        ..FlowKey::default()
    }
    .tuple()
    .hash_client()
}

#[inline(always)]
fn for_connection(sock: SockAddr, entry: &SocketLbValue) -> Option<Addr> {
    let (state, service) = (storage::<true>(sock)?, &entry.service);
    let backend = lb::select(service.service, service.backend_count, hash(entry))
        .ok()?
        .addr;
    (state.vip, state.port_be, state.backend) = (sock.addr(), sock.port_be(), backend);
    service_stats::connected(service.service, Ip::narrow(backend));
    Some(backend)
}

/// A socket keeps its backend as long as that one is in the service's table.
#[inline(always)]
fn for_datagram(sock: SockAddr, entry: &SocketLbValue) -> Option<Addr> {
    if !sock.is_open_client() {
        return None;
    }
    let (state, service) = (storage::<true>(sock)?, entry.service.service);
    if state.vip.is_none() {
        (state.vip, state.port_be) = (sock.addr(), sock.port_be());
    } else if state.vip != sock.addr() || state.port_be != sock.port_be() {
        return None;
    }
    let in_slot = |slot: u16| {
        let slot = black_box(usize::from(slot));
        (slot < MAGLEV_SIZE).then(|| maps::maglev(&MaglevKey { service }, slot))?
    };
    if in_slot(state.slot)? != state.number {
        let found = slot_of(service, state.number);
        state.slot = if found == NOWHERE {
            maglev_slot(hash(entry)) as u16
        } else {
            found as u16
        };
        state.number = in_slot(state.slot)?;
    }
    let backend = maps::backend(&BackendKey {
        backend: state.number,
    })?
    .addr;
    let is_new = backend != state.backend;
    if is_new {
        (state.former, state.backend) = (state.backend, backend);
    }
    let backend_be = Ip::narrow(backend);
    service_stats::packet(
        ServiceStatsKey {
            service,
            backend_be,
        },
        0,
        is_new,
        true,
    );
    Some(backend)
}

const NOWHERE: u32 = u32::MAX;

/// The first slot of a service's table with this backend. A global function, so that the verifier
/// follows the loop once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn slot_of(service: u32, backend: u32) -> u32 {
    let Some(table) = maps::MAGLEV
        .get_ptr(&MaglevKey { service })
        .filter(|_| backend != 0)
    else {
        return NOWHERE;
    };
    // SAFETY: plain data that lives as long as the map. The caller reads the slot again, because
    // the table may be replaced meanwhile.
    let backends = unsafe { &(*table).backends };
    let slot = (0..MAGLEV_SIZE).find(|slot| backends[*slot] == backend);
    slot.map_or(NOWHERE, |slot| slot as u32)
}

/// Shows the process the VIP as the peer of its socket, or as the sender of a datagram.
#[inline(always)]
pub fn restore_vip(sock: SockAddr) {
    if let Some(state) = of_backend(sock) {
        sock.set(state.vip, sock.port_be());
    }
}
