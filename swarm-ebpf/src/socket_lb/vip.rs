//! VIPs that are translated in a task's socket: once when it connects with TCP, or for each
//! datagram that names its receiver. The packets then go from task to task, without a flow.
//!
//! Whatever is not translated here is translated in each packet (`nat::vip`): pings, services
//! without backends, connected datagram sockets, which could not follow when their backend goes,
//! and all but the first address and port that a datagram socket names. So are the packets of a
//! task that is its own backend, because no program would see them on the loopback interface.
//!
//! A datagram socket whose backend is stopping changes to that path, where it can stay until the
//! backend closes its socket. It never changes back, which would move its next session.

use aya_ebpf::helpers::bpf_get_prandom_u32;
use swarm_abi::Addr;
use swarm_abi::hdr::ipproto;
use swarm_abi::lb::maglev_slot;
use swarm_abi::maps::{
    CLIENT_AFFINITY, EndpointKey, FlowKey, MAGLEV_SIZE, MaglevKey, PER_PACKET, SOCKET_LB_NETWORKS,
    ServiceKey, ServiceValue, SocketLbKey, SocketLbState, SocketLbValue,
};
use swarm_abi::verdict::{Program, Verdict};

use crate::global::global;
use crate::ip;
use crate::lb::{self, Search, draining, ejections, failover};
use crate::maps::Side;
use crate::observe::{counters, service_stats, trace};
use crate::shared::{Shared, field, load, store};
use crate::socket::{self, SockAddr, state};

/// Whether the socket's address is one that stands for a VIP.
#[inline(always)]
fn is_backend(sock: SockAddr, state: &Shared<SocketLbState>) -> bool {
    let addr = sock.addr();
    load!(state.port_be) == sock.port_be()
        && (load!(state.backend) == addr || load!(state.former) == addr)
}

/// The service whose VIP a socket names, and the task's place on its network.
#[inline(always)]
fn find_service(
    side: Side,
    sock: SockAddr,
) -> Option<(&'static ServiceValue, &'static SocketLbValue)> {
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
        let network = side.socket_lb(&task)?;
        vip.vni = network.vni;
        if let Some(service) = side.service(&vip) {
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
    if let Some(state) = state::of_call(sock, false)
        && (sock.proto() == ipproto::TCP || is_backend(sock, state))
    {
        store!(state.port_be, 0);
    }
    let is_translated = if is_datagram {
        sock.proto() == ipproto::UDP && sock.is_open_client()
    } else {
        sock.proto() == ipproto::TCP
    };
    if !is_translated {
        return;
    }
    let side = Side::of_socket_call();
    let Some((service, network)) = find_service(side, sock) else {
        return;
    };
    if service.backend_count == 0 || service.flags & PER_PACKET != 0 {
        return;
    }
    let Some(state) = state::of_call(sock, true) else {
        return;
    };
    if !is_datagram || load!(state.vip).is_none() {
        store!(state.vip, sock.addr());
        store!(state.port_be, sock.port_be());
    } else if load!(state.vip) != sock.addr() || load!(state.port_be) != sock.port_be() {
        return;
    }
    let backend_be = if is_datagram {
        for_datagram(side, state, service.service, hash(service, network))
    } else {
        for_connection(side, state, service, hash(service, network))
    };
    if backend_be == 0 {
        if !is_datagram {
            store!(state.port_be, 0);
        }
        return;
    }
    let (backend, is_itself) = (
        Addr::from_be32(backend_be),
        backend_be == ip::name(&network.client),
    );
    if !is_datagram || backend_be != load!(state.backend_be) {
        store!(state.former, load!(state.backend));
        store!(state.backend, backend);
        store!(state.backend_be, backend_be);
        store!(state.vni, network.vni);
        store!(state.client, network.client);
        store!(state.service, service.service);
        store!(state.proto, sock.proto());
        store!(state.opened_s, socket::now_s());
        store!(state.is_replied, 0);
        store!(state.has_sent, 0);
        if !load!(state.vip).is_v4() && !use_ipv6(side, state) {
            store!(state.port_be, 0);
            store!(state.backend_be, 0);
            return;
        }
        if !is_itself {
            service_stats::connected(service.service, backend_be);
        }
    }
    if !is_itself {
        sock.set(load!(state.backend), load!(state.port_be));
        counters::verdict(program, Verdict::Shortcut, 0);
        trace::socket(
            sock,
            program,
            load!(state.client),
            (load!(state.vip), load!(state.port_be)),
            Verdict::Shortcut,
        );
    }
}

/// Replaces the IPv4 addresses of backend and client by their others. Returns `false` if one has
/// none.
#[inline(always)]
fn use_ipv6(side: Side, state: &Shared<SocketLbState>) -> bool {
    other_address(side, load!(state.vni), field!(state.backend))
        && other_address(side, load!(state.vni), field!(state.client))
}

#[global]
fn other_address(side: Side, vni: u32, addr: &Shared<Addr>) -> bool {
    let endpoint = side.endpoint(&EndpointKey {
        vni,
        addr: addr.get(),
    });
    endpoint.is_some_and(|endpoint| {
        addr.set(endpoint.other);
        !endpoint.other.is_none()
    })
}

#[global(socket_hash)]
fn hash(service: &ServiceValue, client: &SocketLbValue) -> u32 {
    if service.flags & CLIENT_AFFINITY == 0 {
        // SAFETY: no arguments.
        return unsafe { bpf_get_prandom_u32() };
    }
    FlowKey {
        src: client.client,
        ..FlowKey::default()
    }
    .tuple()
    .hash_client()
}

/// Returns the IPv4 address of a backend that is not ejected, network byte order, or 0.
#[global(backend_for_connection)]
fn for_connection(
    side: Side,
    state: &Shared<SocketLbState>,
    service: &ServiceValue,
    hash: u32,
) -> u32 {
    let mut search = Search::on(side);
    search.for_vip(
        service,
        hash,
        load!(state.port_be),
        !load!(state.vip).is_v4(),
    );
    ejections::begin(&mut search);
    failover::pick(&mut search).map_or(0, |()| search.backend_be)
}

/// The same for a datagram. A socket keeps its backend as long as that one is in the service's
/// table.
#[global(backend_for_datagram)]
fn for_datagram(side: Side, state: &Shared<SocketLbState>, service: u32, hash: u32) -> u32 {
    if load!(state.has_sent) != 0 {
        return 0;
    }
    let in_slot = |slot: u16| lb::backend_in(side, service, slot.into());
    if in_slot(load!(state.slot)).is_none_or(|(number, _)| number != load!(state.number)) {
        if has_stopping_session(side, state) {
            store!(state.has_sent, SocketLbState::AWAITS_FLOW);
            return 0;
        }
        let found = slot_of(side, service, load!(state.number));
        store!(
            state.slot,
            found.unwrap_or_else(|| maglev_slot(hash) as u16)
        );
    }
    in_slot(load!(state.slot)).map_or(0, |(number, backend)| {
        store!(state.number, number);
        ip::name(&backend.addr)
    })
}

/// Whether a socket has had a reply from another task, which is stopping and keeps its sessions.
#[global]
fn has_stopping_session(side: Side, state: &Shared<SocketLbState>) -> bool {
    let key = EndpointKey {
        vni: load!(state.vni),
        addr: load!(state.backend),
    };
    load!(state.is_replied) != 0
        && key.addr != load!(state.client)
        && side
            .endpoint(&key)
            .is_some_and(|task| draining::keeps_sessions(task.flags, load!(state.port_be)))
}

/// The first slot of a service's table with this backend.
#[global]
fn slot_of(side: Side, service: u32, backend: u32) -> Option<u16> {
    let table = (side.maglev(&MaglevKey { service })).filter(|_| backend != 0)?;
    let slot = (0..MAGLEV_SIZE).find(|slot| table.backends[*slot] == backend);
    slot.map(|slot| slot as u16)
}

/// Shows the process the VIP as the peer of its socket, or as the sender of a datagram.
#[inline(always)]
pub fn restore_vip(sock: SockAddr) {
    if let Some(state) = state::of_call(sock, false)
        && is_backend(sock, state)
    {
        store!(state.is_replied, 1);
        sock.set(load!(state.vip), sock.port_be());
    }
}
