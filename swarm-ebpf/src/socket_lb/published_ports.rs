//! Connections of host processes to published ports: `localhost:PORT` and the node's own addresses.
//!
//! The root cgroup sees every process of the machine, containers and other nodes on it included;
//! what counts is the network namespace of the socket. Without a backend the address stays as it is
//! and the kernel refuses the connection, unless the service sleeps: its packets wake it.
//!
//! A TCP connection goes to the backend itself, if the backend can reply: it is on the ingress
//! network, and the process has not chosen its own address. All others go to the gateway of that
//! network, where `host_access` translates each packet. So a datagram socket that is connected gets
//! another backend when its own is gone. The ports of standalone containers have a gateway of
//! their own. IPv6 sockets get IPv4-mapped addresses, which the kernel allows only in `connect`.

use core::ffi::c_void;
use swarm_abi::Addr;
use swarm_abi::flow::FiveTuple;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{
    CLIENT_AFFINITY, FlowKey, HostFlowKey, HostFlowValue, INGRESS_VNI, InterfaceKey,
    LocalAddressKey, MIXED_TARGETS, PublishedValue, STANDALONE, WAKES,
};
use swarm_abi::verdict::{DropReason, Program, Verdict};

use crate::global::global;
use crate::lb::{self, Search, ejections, failover};
use crate::maps::{self, HOST_FLOWS, Side};
use crate::observe::explain::Reason;
use crate::observe::{counters, service_stats, trace};
use crate::shared::{Shared, SharedMap, store};
use crate::socket::sk_lookup::Query;
use crate::socket::{self, SockAddr, state};
use crate::{config, policy};

/// Redirects a connection or a datagram for a published port of this node to a backend.
#[inline(always)]
pub fn to_backend(sock: SockAddr, program: Program) -> Verdict {
    let original = (sock.addr(), sock.port_be());
    let side = Side::of_socket_call();
    let verdict = if policy::is_socket_to_data_path(side, sock) {
        let to = FlowKey {
            dst: sock.addr(),
            dport_be: sock.port_be(),
            proto: sock.proto(),
            ..FlowKey::default()
        };
        counters::socket_dropped(program, DropReason::DataPathPort, &to);
        Verdict::Drop
    } else if program != Program::Sendmsg6 && rewrite(side, sock) {
        Verdict::HostRewrite
    } else {
        Verdict::Pass
    };
    counters::verdict(program, verdict, 0);
    trace::socket(sock, program, config::node_addr(), original, verdict);
    verdict
}

const LOCALHOST: Addr = Addr::v4([127, 0, 0, 1]);

/// The address of the node that a socket names.
#[inline(always)]
fn own_address(side: Side, sock: SockAddr) -> Option<Addr> {
    let addr = sock.addr();
    if !addr.is_v4() && sock.has_source() {
        return None;
    }
    // Linux takes the unspecified addresses for the host itself.
    if addr.is_none() {
        return Some(Addr::LOOPBACK);
    }
    if addr == Addr::v4([0; 4]) {
        return Some(LOCALHOST);
    }
    (addr.is_loopback() || side.local_address(&LocalAddressKey { addr }).is_some()).then_some(addr)
}

/// Whether a process of the node has the port at this address. Not inlined, to spare the stack.
#[inline(never)]
fn is_taken(context: *mut c_void, addr: &Addr, proto: u8, port_be: u16) -> bool {
    let is_taken = Query::new()
        .set([addr, addr], (0, port_be))
        .is_received(context, proto);
    if is_taken {
        Reason::OwnSocket.note();
    }
    is_taken
}

#[inline(always)]
fn rewrite(side: Side, sock: SockAddr) -> bool {
    let (port_be, proto) = (sock.port_be(), sock.proto());
    let Some(mut addr) = own_address(side, sock) else {
        return false;
    };
    let mut published = maps::published_on(side, &addr, proto, port_be);
    // `localhost` may be either address. A socket for IPv6 takes both, unless its process has said
    // otherwise.
    if addr == Addr::LOOPBACK {
        if maps::port_on(side, proto, port_be).is_none()
            || is_taken(sock.context(), &addr, proto, port_be)
        {
            return false;
        }
        addr = LOCALHOST;
        published = published.or_else(|| maps::published_on(side, &addr, proto, port_be));
    }
    let Some(published) = published.filter(|_| !is_taken(sock.context(), &addr, proto, port_be))
    else {
        return false;
    };
    let cookie = sock.cookie();
    let tuple = FiveTuple {
        src: config::announced_addr(), // as other nodes see this client
        dst: addr,
        sport_be: (cookie as u16).to_be(),
        dport_be: port_be,
        proto,
    };
    let hash = if published.flags & CLIENT_AFFINITY == 0 {
        tuple.hash()
    } else {
        tuple.hash_client()
    };
    let mut backend_be = 0;
    let is_direct =
        proto == ipproto::TCP && !sock.has_source() && published.flags & MIXED_TARGETS == 0;
    let vni = select(side, published, hash, is_direct, &mut backend_be);
    if vni.is_err() && published.flags & WAKES == 0 {
        service_stats::no_backend(published.service);
        return false;
    }
    let (to, to_port_be) = if is_direct && vni == Ok(INGRESS_VNI) {
        service_stats::connected(published.service, backend_be);
        remember(sock, published, backend_be);
        (Addr::from_be32(backend_be), published.target_port_be)
    } else if published.flags & STANDALONE != 0 {
        (maps::PORTS_GATEWAY, published.alias_port_be)
    } else if let Some(own) = side.interface(&InterfaceKey::v4(0)) {
        (own.gateway, port_be)
    } else {
        return false; // this node is not on the ingress network
    };
    let key = HostFlowKey {
        cookie,
        addr: to,
        port_be: to_port_be,
        proto,
        pad: [0; 5],
    };
    let original = HostFlowValue {
        addr: sock.addr(),
        port_be,
        pad: 0,
    };
    // A full map evicts; then the process sees the backend's address as its peer.
    let _full = maps::insert_lru(&HOST_FLOWS, &key, &original, 0);
    sock.set(to, to_port_be);
    true
}

/// Selects a backend, and returns its network. `skips_ejected`: the socket is connected to it.
#[global(select_host_backend)]
fn select(
    side: Side,
    port: &PublishedValue,
    hash: u32,
    skips_ejected: bool,
    backend_be: &mut u32,
) -> Result<u32, DropReason> {
    let mut search = Search::on(side);
    search.for_port(port, hash, false);
    if skips_ejected {
        ejections::begin(&mut search);
    }
    failover::pick(&mut search)?;
    *backend_be = search.backend_be;
    Ok(search.vni)
}

/// Keeps with the socket what its SYN needs to find another backend.
#[inline(always)]
fn remember(sock: SockAddr, port: &PublishedValue, backend_be: u32) {
    if lb::has_choice(port)
        && let Some(state) = state::of_call(sock, true)
    {
        store!(state.backend, Addr::from_be32(backend_be));
        store!(state.backend_be, backend_be);
        store!(state.port_be, port.target_port_be);
        store!(state.slot, sock.port_be());
        store!(state.service, port.service);
        store!(state.opened_s, socket::now_s());
        store!(state.has_sent, 0);
        store!(state.is_host, 1);
    }
}

/// Restores the address that the process has passed, in place of the backend's.
#[inline(always)]
pub fn from_backend(sock: SockAddr, program: Program) {
    let key = HostFlowKey {
        cookie: sock.cookie(),
        addr: sock.addr(),
        port_be: sock.port_be(),
        proto: sock.proto(),
        pad: [0; 5],
    };

    let verdict = match maps::read(|| HOST_FLOWS.shared(&key), Shared::snapshot) {
        Some(original) => {
            sock.set(original.addr, original.port_be);
            Verdict::HostRewrite
        }
        None => Verdict::Pass,
    };
    counters::verdict(program, verdict, 0);
    trace::socket(
        sock,
        program,
        config::node_addr(),
        (key.addr, key.port_be),
        verdict,
    );
}
