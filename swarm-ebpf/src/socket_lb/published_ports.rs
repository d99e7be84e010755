//! Connections of the node's own processes to published ports: `localhost:PORT` and the node's own
//! addresses. Questions of tasks for names are in `resolver`, their connections to virtual addresses in `shortcut`.
//!
//! The root cgroup sees every process of the machine, containers and other nodes on it included; what
//! counts is the network namespace of the socket. Without a backend the address stays as it is and
//! the kernel refuses the connection.
//!
//! A TCP connection goes to the backend itself, if the backend can answer: it is on the ingress network, and the process has not chosen
//! its own address. All others go to the gateway of that network, where `own_node` translates each packet. So a datagram socket that is connected gets
//! another backend when its own is gone.

use aya_ebpf::bindings::{bpf_sock, bpf_sock_addr};
use aya_ebpf::helpers::{bpf_get_netns_cookie, bpf_get_socket_cookie};
use core::ffi::c_void;
use core::hint::black_box;
use swarm_common::Addr;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::ipv4;
use swarm_common::maps::{BY_CLIENT, FlowKey, HostFlowKey, HostFlowValue, INGRESS_VNI};
use swarm_common::verdict::{DropReason, Program, Verdict};

use crate::maps::{self, HOST_FLOWS};
use crate::observe::explain::Reason;
use crate::{
    config, lb,
    nat::mesh,
    observe::{counters, service_stats, trace},
    socket::sk_lookup,
    socket_lb::dns,
};

/// A socket address a program may rewrite.
#[derive(Clone, Copy)]
pub struct SockAddr {
    context: *mut bpf_sock_addr,
    is_v6: bool,
}

impl SockAddr {
    /// Of an IPv4 socket.
    #[inline(always)]
    pub fn v4(context: *mut bpf_sock_addr) -> Self {
        let is_v6 = false;
        Self { context, is_v6 }
    }

    /// Of an IPv6 socket.
    #[inline(always)]
    pub fn v6(context: *mut bpf_sock_addr) -> Self {
        let is_v6 = true;
        Self { context, is_v6 }
    }

    #[inline(always)]
    pub fn addr(self) -> Addr {
        if !self.is_v6 {
            // SAFETY: the kernel passes a valid context.
            return Addr::from_be32(unsafe { (*self.context).user_ip4 });
        }
        Addr {
            words_be: [self.word(0), self.word(1), self.word(2), self.word(3)],
        }
    }

    /// A word of an IPv6 address.
    ///
    /// The verifier allows a context to be read and written only at constant offsets from its beginning. `black_box` keeps the compiler from
    /// computing the address of the whole array first.
    #[inline(always)]
    fn word(self, index: usize) -> u32 {
        // SAFETY: the kernel passes a valid context.
        unsafe { (*black_box(self.context)).user_ip6[index] }
    }

    #[inline(always)]
    fn set_word(self, index: usize, word_be: u32) {
        // SAFETY: the kernel passes a valid context whose address is writable.
        unsafe { (*black_box(self.context)).user_ip6[index] = word_be };
    }

    #[inline(always)]
    pub fn port_be(self) -> u16 {
        // SAFETY: the kernel passes a valid context; the port is in the lower half.
        (unsafe { (*self.context).user_port }) as u16
    }

    #[inline(always)]
    pub fn proto(self) -> u8 {
        // SAFETY: the kernel passes a valid context.
        (unsafe { (*self.context).protocol }) as u8
    }

    #[inline(always)]
    pub fn set(self, addr: Addr, port_be: u16) {
        if self.is_v6 {
            let [first, second, third, fourth] = addr.words_be;
            self.set_word(0, first);
            self.set_word(1, second);
            self.set_word(2, third);
            self.set_word(3, fourth);
        } else {
            // SAFETY: as above.
            unsafe { (*self.context).user_ip4 = addr.to_be32() };
        }
        self.set_port(port_be);
    }

    #[inline(always)]
    pub fn set_port(self, port_be: u16) {
        // SAFETY: the kernel passes a valid context whose port is writable.
        unsafe { (*self.context).user_port = u32::from(port_be) };
    }

    #[inline(always)]
    pub fn context(self) -> *mut c_void {
        self.context.cast()
    }

    #[inline(always)]
    fn cookie(self) -> u64 {
        // SAFETY: valid context.
        unsafe { bpf_get_socket_cookie(self.context.cast()) }
    }

    #[inline(always)]
    fn socket(self) -> Option<&'static bpf_sock> {
        // SAFETY: the kernel passes a valid context.
        let place = unsafe { &raw const (*self.context).__bindgen_anon_1 };
        // SAFETY: as above; this pointer is all that the union has, and it is null or valid while the program runs.
        unsafe { *place.cast::<Option<&bpf_sock>>() }
    }

    /// Whether the process has bound its socket to an address.
    #[inline(always)]
    fn has_source(self) -> bool {
        match self.socket() {
            Some(socket) if self.is_v6 => socket.src_ip6 != [0; 4],
            Some(socket) => socket.src_ip4 != 0,
            None => false,
        }
    }

    /// Whether a datagram socket takes answers from any address, and is not itself a server on the port that it names.
    #[cfg(target_arch = "bpf")]
    #[inline(always)]
    pub fn is_open_client(self) -> bool {
        let port = u16::from_be(self.port_be());
        self.socket()
            .is_some_and(|socket| socket.dst_ip4 == 0 && socket.src_port != port.into())
    }

    /// Cookie of the socket's network namespace.
    #[inline(always)]
    pub fn netns(self) -> u64 {
        // SAFETY: valid context.
        unsafe { bpf_get_netns_cookie(self.context.cast()) }
    }

    #[inline(always)]
    fn is_of_this_node(self) -> bool {
        self.netns() == config::host_netns_cookie()
    }
}

/// What a program returns to let the process go on, or to have its call fail with `EPERM`.
const ALLOWED: i32 = 1;
const REFUSED: i32 = 0;

/// Whether a datagram would reach the port at which another node accepts the traffic between tasks. That node trusts everything that this one sends
/// there, so a process could send into any network. What the data path itself sends comes from no socket.
#[inline(always)]
fn is_for_the_data_path(sock: SockAddr) -> bool {
    sock.proto() == ipv4::UDP
        && sock.port_be() == config::data_path_port_be()
        && maps::is_peer(sock.addr())
}

/// Sends a connection or datagram for a published port of this node to a backend. Returns the program's result.
#[inline(always)]
pub fn to_backend(sock: SockAddr, program: Program) -> i32 {
    if dns::is_asked(sock) || !sock.is_of_this_node() {
        #[cfg(target_arch = "bpf")]
        crate::socket_lb::vip::take(sock, program);
        return ALLOWED;
    }
    let asked = (sock.addr(), sock.port_be());
    let verdict = if is_for_the_data_path(sock) {
        let to = FlowKey {
            dst: sock.addr(),
            dport_be: sock.port_be(),
            proto: sock.proto(),
            ..FlowKey::default()
        };
        counters::refused(program, DropReason::DataPathPort, &to);
        Verdict::Drop
    } else if rewrite(sock) {
        Verdict::HostRewrite
    } else {
        Verdict::Pass
    };
    counters::verdict(program, verdict, 0);
    trace::socket(sock, program, config::node_addr(), asked, verdict);
    if verdict == Verdict::Drop {
        REFUSED
    } else {
        ALLOWED
    }
}

#[inline(always)]
fn rewrite(sock: SockAddr) -> bool {
    let (asked, port_be, proto) = (sock.addr(), sock.port_be(), sock.proto());
    // `localhost` may be either address. A socket for IPv6 takes both, unless its process has said otherwise.
    let is_localhost = asked == Addr::LOOPBACK && !sock.has_source();
    // Linux takes 0.0.0.0 for the host itself.
    let addr = if is_localhost || asked == Addr::v4([0; 4]) {
        Addr::v4([127, 0, 0, 1])
    } else {
        asked
    };
    if !(addr.is_v4() && ipv4::is_loopback(addr.v4_octets()) || maps::is_local_address(addr)) {
        return false;
    }
    let Some(published) = mesh::lookup(proto, port_be) else {
        return false;
    };
    let mut ends = sk_lookup::ends(addr, addr, 0, port_be);
    if sk_lookup::receives(sock.context(), proto, &mut ends)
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
    let hash = if published.flags & BY_CLIENT == 0 {
        tuple.hash()
    } else {
        tuple.hash_client()
    };
    let Ok(backend) = lb::choose(published.service, published.backend_count, hash) else {
        service_stats::refused(published.service);
        return false;
    };
    let is_direct = backend.vni == INGRESS_VNI && proto == ipv4::TCP && !sock.has_source();
    let (to, to_port_be) = if is_direct {
        service_stats::connected(published.service, backend.addr.to_be32());
        (backend.addr, published.target_port_be)
    } else if let Some(own) = maps::own_interface() {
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
    let asked = HostFlowValue {
        addr: asked,
        port_be,
        pad: 0,
    };
    // A full map evicts; then the process sees the backend's address as its peer.
    let _full = maps::remember(&HOST_FLOWS, &key, &asked, 0);
    sock.set(to, to_port_be);
    true
}

/// Shows the process the address it asked for instead of the backend's.
#[inline(always)]
pub fn from_backend(sock: SockAddr, program: Program) {
    if dns::answers(sock) || !sock.is_of_this_node() {
        #[cfg(target_arch = "bpf")]
        crate::socket_lb::vip::hide(sock);
        return;
    }
    let key = HostFlowKey {
        cookie: sock.cookie(),
        addr: sock.addr(),
        port_be: sock.port_be(),
        proto: sock.proto(),
        pad: [0; 5],
    };
    let verdict = match maps::host_flow(&key) {
        Some(asked) => {
            sock.set(asked.addr, asked.port_be);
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
