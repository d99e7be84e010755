//! VIPs that are translated in a task's socket: once when it connects with TCP, or for each
//! datagram that names its receiver. The packets then go from task to task, without a flow.
//!
//! Whatever is not translated here is translated in each packet (`nat::vip`): pings, services
//! without backends, connected datagram sockets, which could not follow when their backend goes,
//! and all but the first address and port that a datagram socket names. So are the packets of a
//! task that is its own backend, because no program would see them on the loopback interface.

use aya_ebpf::helpers::bpf_get_prandom_u32;
use core::hint::black_box;
use core::ptr;
use swarm_common::Addr;
use swarm_common::hdr::ipproto;
use swarm_common::lb::maglev_slot;
use swarm_common::maps::{
    BackendKey, CLIENT_AFFINITY, EndpointKey, FlowKey, MAGLEV_SIZE, MaglevKey, PER_PACKET,
    SOCKET_LB_NETWORKS, ServiceKey, ServiceValue, SocketLbKey, SocketLbState, SocketLbValue,
};
use swarm_common::verdict::{Program, Verdict};

use crate::global::global;
use crate::observe::{counters, service_stats, trace};
use crate::socket::{SockAddr, state};
use crate::{conntrack, ip, lb, maps};

/// What is kept with a socket. `create`: zeros if nothing is yet.
#[inline(always)]
fn storage(sock: SockAddr, create: bool) -> Option<&'static mut SocketLbState> {
    state::get(ptr::from_ref(sock.socket()?).cast_mut().cast(), create)
}

/// Whether the socket's address is one that stands for a VIP.
#[inline(always)]
fn is_backend(sock: SockAddr, state: &SocketLbState) -> bool {
    let addr = sock.addr();
    state.port_be == sock.port_be() && (state.backend == addr || state.former == addr)
}

/// The service whose VIP a socket names, and the task's place on its network.
#[inline(always)]
fn find_service(sock: SockAddr) -> Option<(ServiceValue, SocketLbValue)> {
    let mut task = SocketLbKey {
        netns: sock.netns(),
        ..SocketLbKey::default()
    };
    let mut vip = ServiceKey {
        addr: sock.addr(),
        ..ServiceKey::default()
    };
    // Linux 6.1 follows a counter on the stack only if it has 64 bits.
    for position in 0..u64::from(SOCKET_LB_NETWORKS) {
        task.position = position as u32;
        let network = maps::socket_lb(&task)?;
        vip.vni = network.vni;
        if let Some(service) = maps::service(&vip) {
            return Some((service, network));
        }
    }
    None
}

/// Points a socket whose destination is a VIP at a backend.
#[inline(always)]
pub fn to_backend(sock: SockAddr, program: Program) {
    let is_datagram = matches!(program, Program::Sendmsg4 | Program::Sendmsg6);
    // A process that names the backend itself has to see the replies come from there. One that
    // connects its socket has no more use for the last backend.
    if let Some(state) = storage(sock, false)
        && (sock.proto() == ipproto::TCP || is_backend(sock, state))
    {
        state.port_be = 0;
    }
    let is_translated = if is_datagram {
        sock.proto() == ipproto::UDP && sock.is_open_client()
    } else {
        sock.proto() == ipproto::TCP
    };
    if !is_translated {
        return;
    }
    let Some((service, network)) = find_service(sock) else {
        return;
    };
    if service.backend_count == 0 || service.flags & PER_PACKET != 0 {
        return;
    }
    let Some(state) = storage(sock, true) else {
        return;
    };
    let original = (sock.addr(), sock.port_be());
    let backend = if is_datagram {
        for_datagram(state, original, &service, network.client)
    } else {
        for_connection(state, original, &service, network.client)
    };
    let Some(backend) = backend else {
        return;
    };
    let (is_itself, backend_be) = (backend == network.client, ip::name(&backend));
    if !is_datagram || backend_be != state.backend_be {
        (state.former, state.backend, state.backend_be) = (state.backend, backend, backend_be);
        (state.vni, state.client) = (network.vni, network.client);
        (state.service, state.proto) = (service.service, sock.proto());
        (state.opened_s, state.is_replied) = (conntrack::now_s(), 0);
        if !state.vip.is_v4() && !use_ipv6(state) {
            (state.port_be, state.backend_be) = (0, 0);
            return;
        }
        if !is_itself {
            service_stats::connected(service.service, backend_be);
        }
    }
    if !is_itself {
        sock.set(state.backend, state.port_be);
        counters::verdict(program, Verdict::Shortcut, 0);
        trace::socket(
            sock,
            program,
            state.client,
            (state.vip, state.port_be),
            Verdict::Shortcut,
        );
    }
}

/// Replaces the IPv4 addresses of backend and client by their others. Returns `false` if one has
/// none.
#[inline(always)]
fn use_ipv6(state: &mut SocketLbState) -> bool {
    other_address(state.vni, &mut state.backend) && other_address(state.vni, &mut state.client)
}

#[global]
fn other_address(vni: u32, addr: &mut Addr) -> bool {
    let endpoint = maps::ENDPOINTS.get_ptr(&EndpointKey { vni, addr: *addr });
    endpoint.is_some_and(|endpoint| {
        // SAFETY: plain data. An element that is given to another key meanwhile costs one
        // connection.
        *addr = unsafe { (*endpoint).other };
        !addr.is_none()
    })
}

#[inline(always)]
fn hash(service: &ServiceValue, src: Addr) -> u32 {
    if service.flags & CLIENT_AFFINITY == 0 {
        // SAFETY: no arguments.
        return unsafe { bpf_get_prandom_u32() };
    }
    FlowKey {
        src,
        ..FlowKey::default()
    }
    .tuple()
    .hash_client()
}

#[inline(always)]
fn for_connection(
    state: &mut SocketLbState,
    original: (Addr, u16),
    service: &ServiceValue,
    client: Addr,
) -> Option<Addr> {
    let hash = hash(service, client);
    let backend = lb::select(service.service, service.backend_count, hash).ok()?;
    (state.vip, state.port_be) = original;
    Some(backend.addr)
}

/// A socket keeps its backend as long as that one is in the service's table.
#[inline(always)]
fn for_datagram(
    state: &mut SocketLbState,
    original: (Addr, u16),
    value: &ServiceValue,
    client: Addr,
) -> Option<Addr> {
    if state.vip.is_none() {
        (state.vip, state.port_be) = original;
    } else if state.vip != original.0 || state.port_be != original.1 {
        return None;
    }
    let service = value.service;
    let in_slot = |slot: u16| {
        let slot = black_box(usize::from(slot));
        (slot < MAGLEV_SIZE).then(|| maps::maglev(&MaglevKey { service }, slot))?
    };
    if in_slot(state.slot)? != state.number {
        let found = slot_of(service, state.number);
        state.slot = if found == NOWHERE {
            maglev_slot(hash(value, client)) as u16
        } else {
            found as u16
        };
        state.number = in_slot(state.slot)?;
    }
    let backend = state.number;
    Some(maps::backend(&BackendKey { backend })?.addr)
}

const NOWHERE: u32 = u32::MAX;

/// The first slot of a service's table with this backend.
#[global]
fn slot_of(service: u32, backend: u32) -> u32 {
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
    if let Some(state) = storage(sock, false)
        && is_backend(sock, state)
    {
        state.is_replied = 1;
        sock.set(state.vip, sock.port_be());
    }
}
