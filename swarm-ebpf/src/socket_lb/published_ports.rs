//! Connections of host processes to published ports: `localhost:PORT` and the node's own addresses.
//!
//! The root cgroup sees every process of the machine, containers and other nodes on it included;
//! what counts is the network namespace of the socket. Without a backend the address stays as it is
//! and the kernel refuses the connection.
//!
//! A TCP connection goes to the backend itself, if the backend can reply: it is on the ingress
//! network, and the process has not chosen its own address. All others go to the gateway of that
//! network, where `host_access` translates each packet. So a datagram socket that is connected gets
//! another backend when its own is gone. The ports of standalone containers have a gateway of
//! their own.

use swarm_common::Addr;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::ipproto;
use swarm_common::maps::{
    CLIENT_AFFINITY, FlowKey, HostFlowKey, HostFlowValue, INGRESS_VNI, STANDALONE,
};
use swarm_common::verdict::{DropReason, Program, Verdict};

use crate::ip::{Family, Ip};
use crate::maps::{self, HOST_FLOWS};
use crate::observe::explain::Reason;
use crate::observe::{counters, service_stats, trace};
use crate::socket::{SockAddr, sk_lookup};
use crate::{config, lb, policy};

/// Redirects a connection or a datagram for a published port of this node to a backend.
#[inline(always)]
pub fn to_backend(sock: SockAddr, program: Program) -> Verdict {
    let original = (sock.addr(), sock.port_be());
    let verdict = if policy::is_socket_to_data_path(sock) {
        let to = FlowKey {
            dst: sock.addr(),
            dport_be: sock.port_be(),
            proto: sock.proto(),
            ..FlowKey::default()
        };
        counters::socket_dropped(program, DropReason::DataPathPort, &to);
        Verdict::Drop
    } else if rewrite(sock) {
        Verdict::HostRewrite
    } else {
        Verdict::Pass
    };
    counters::verdict(program, verdict, 0);
    trace::socket(sock, program, config::node_addr(), original, verdict);
    verdict
}

#[inline(always)]
fn rewrite(sock: SockAddr) -> bool {
    let (original, port_be, proto) = (sock.addr(), sock.port_be(), sock.proto());
    // `localhost` may be either address. A socket for IPv6 takes both, unless its process has said
    // otherwise.
    let is_localhost = original == Addr::LOOPBACK && !sock.has_source();
    // Linux takes 0.0.0.0 for the host itself.
    let addr = if is_localhost || original == Ip::widen(Ip::UNSPECIFIED) {
        Ip::LOCALHOST
    } else {
        original
    };
    if !(Ip::has(addr) && Ip::is_loopback(addr) || maps::is_local_address(addr)) {
        return false;
    }
    let Some(published) = maps::published_at(addr, proto, port_be) else {
        return false;
    };
    let mut tuple = Ip::sock_tuple(addr, addr, 0, port_be);
    if sk_lookup::receives(sock.context(), proto, &mut tuple)
        || (is_localhost && sk_lookup::receives_v6(sock.context(), proto, port_be))
    {
        Reason::OwnSocket.note();
        return false;
    }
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
    let Ok(backend) = lb::select(published.service, published.backend_count, hash) else {
        service_stats::no_backend(published.service);
        return false;
    };
    let is_direct = backend.vni == INGRESS_VNI && proto == ipproto::TCP && !sock.has_source();
    let (to, to_port_be) = if is_direct {
        service_stats::connected(published.service, Ip::narrow(backend.addr));
        (backend.addr, published.target_port_be)
    } else if published.flags & STANDALONE != 0 {
        (Ip::PORTS_GATEWAY, published.alias_port_be)
    } else if let Some(own) = maps::host_interface() {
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
        addr: original,
        port_be,
        pad: 0,
    };
    // A full map evicts; then the process sees the backend's address as its peer.
    let _full = maps::insert_lru(&HOST_FLOWS, &key, &original, 0);
    sock.set(to, to_port_be);
    true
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
    let verdict = match maps::host_flow(&key) {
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
