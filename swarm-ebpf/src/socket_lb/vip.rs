//! Virtual addresses that are translated in a task's socket: once when it connects with TCP, or for each datagram that names its receiver. The packets then go from
//! task to task, without a flow.
//!
//! Whatever is not translated here is translated in each packet (`vip`): pings, services without backends, connected datagram sockets, which could not follow
//! when their backend goes, and all but the first address and port that a datagram socket names.

use aya_ebpf::btf_maps::SkStorage;
use aya_ebpf::helpers::bpf_get_prandom_u32;
use aya_ebpf::macros::btf_map;
use aya_ebpf::programs::SockAddrContext;
use core::hint::black_box;
use swarm_common::hdr::ipv4;
use swarm_common::maps::{
    BY_CLIENT, BackendKey, Connected, FlowKey, MAGLEV_SIZE, MaglevKey, ServiceStatsKey,
    ShortcutKey, ShortcutValue,
};
use swarm_common::verdict::{Program, Verdict};
use swarm_common::{Addr, lb};

use crate::socket_lb::published_ports::SockAddr;
use crate::{
    lb, maps,
    observe::{counters, service_stats, trace},
};

#[btf_map(name = "connected")]
static CONNECTED: SkStorage<Connected> = SkStorage::new();

/// What is kept with a socket. `CREATE`: zeros if nothing is yet.
#[inline(always)]
fn kept<const CREATE: bool>(sock: SockAddr) -> Option<&'static mut Connected> {
    let context = SockAddrContext::new(sock.context().cast());
    let place = if CREATE {
        // SAFETY: the context of the running program.
        unsafe { CONNECTED.get_or_insert_ptr_mut(&context, None) }
    } else {
        // SAFETY: as above.
        unsafe { CONNECTED.get_ptr_mut(&context) }
    };
    // SAFETY: null, or memory of the socket, which is locked while a program writes to it.
    unsafe { place.as_mut() }
}

/// The same, if the socket's address is one that stands for a virtual address.
#[inline(always)]
fn of_backend(sock: SockAddr) -> Option<&'static mut Connected> {
    let (kept, addr) = (kept::<false>(sock)?, sock.addr());
    (kept.port_be == sock.port_be() && (kept.backend == addr || kept.former == addr))
        .then_some(kept)
}

/// Points a socket that asks for such an address at a backend.
#[inline(always)]
pub fn take(sock: SockAddr, program: Program) {
    if let Some(kept) = of_backend(sock) {
        // The process names the backend itself, and has to see the answers come from there.
        kept.port_be = 0;
    }
    let is_datagram = program == Program::Sendmsg4;
    if sock.proto() != if is_datagram { ipv4::UDP } else { ipv4::TCP } {
        return;
    }
    let (netns, addr) = (sock.netns(), sock.addr());
    let shortcut = maps::shortcut(&ShortcutKey { netns, addr });
    let Some(shortcut) = shortcut.filter(|found| found.service.backend_count != 0) else {
        return;
    };
    let backend = if is_datagram {
        for_datagram(sock, &shortcut)
    } else {
        for_connection(sock, &shortcut)
    };
    if let Some(backend) = backend {
        sock.set(backend, sock.port_be());
        counters::verdict(program, Verdict::Shortcut, 0);
        trace::socket(
            sock,
            program,
            shortcut.client,
            (addr, sock.port_be()),
            Verdict::Shortcut,
        );
    }
}

#[inline(always)]
fn hash(shortcut: &ShortcutValue) -> u32 {
    if shortcut.service.flags & BY_CLIENT == 0 {
        // SAFETY: no arguments.
        return unsafe { bpf_get_prandom_u32() };
    }
    let src = shortcut.client;
    FlowKey {
        src,
        ..FlowKey::default()
    }
    .tuple()
    .hash_client()
}

#[inline(always)]
fn for_connection(sock: SockAddr, shortcut: &ShortcutValue) -> Option<Addr> {
    let (kept, service) = (kept::<true>(sock)?, &shortcut.service);
    let backend = lb::choose(service.service, service.backend_count, hash(shortcut))
        .ok()?
        .addr;
    (kept.asked, kept.port_be, kept.backend) = (sock.addr(), sock.port_be(), backend);
    service_stats::connected(service.service, backend.to_be32());
    Some(backend)
}

/// A socket keeps its backend as long as that one is in the service's table.
#[inline(always)]
fn for_datagram(sock: SockAddr, shortcut: &ShortcutValue) -> Option<Addr> {
    if !sock.is_open_client() {
        return None;
    }
    let (kept, service) = (kept::<true>(sock)?, shortcut.service.service);
    if kept.asked.is_none() {
        (kept.asked, kept.port_be) = (sock.addr(), sock.port_be());
    } else if kept.asked != sock.addr() || kept.port_be != sock.port_be() {
        return None;
    }
    let in_slot = |slot: u16| {
        let slot = black_box(usize::from(slot));
        (slot < MAGLEV_SIZE).then(|| maps::maglev(&MaglevKey { service }, slot))?
    };
    if in_slot(kept.slot)? != kept.number {
        let found = slot_of(service, kept.number);
        kept.slot = if found == NOWHERE {
            lb::maglev_slot(hash(shortcut)) as u16
        } else {
            found as u16
        };
        kept.number = in_slot(kept.slot)?;
    }
    let backend = maps::backend(&BackendKey {
        backend: kept.number,
    })?
    .addr;
    let is_new = backend != kept.backend;
    if is_new {
        (kept.former, kept.backend) = (kept.backend, backend);
    }
    let backend_be = backend.to_be32();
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

/// The first slot of a service's table with this backend. A global function, so that the verifier follows the loop once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn slot_of(service: u32, backend: u32) -> u32 {
    let Some(table) = maps::MAGLEV
        .get_ptr(&MaglevKey { service })
        .filter(|_| backend != 0)
    else {
        return NOWHERE;
    };
    // SAFETY: plain data that lives as long as the map. The caller reads the slot again, because the table may be replaced meanwhile.
    let backends = unsafe { &(*table).backends };
    let slot = (0..MAGLEV_SIZE).find(|slot| backends[*slot] == backend);
    slot.map_or(NOWHERE, |slot| slot as u32)
}

/// Shows the process the virtual address as the peer of its socket, or as the sender of a datagram.
#[inline(always)]
pub fn hide(sock: SockAddr) {
    if let Some(kept) = of_backend(sock) {
        sock.set(kept.asked, sock.port_be());
    }
}
