//! Leads the questions of a task for names to the agent's resolver in the task's namespace, which does not listen on the port that is asked. Where no
//! such resolver listens, as in containers of other engines, nothing is changed.

use swarm_common::Addr;
use swarm_common::resolver::{ADDRESS, ASKED_PORT, PORT};

use crate::socket::sk_lookup;
use crate::socket_lb::published_ports::SockAddr;

/// Whether a socket speaks to the resolver. Then the program has nothing else to do.
#[inline(always)]
pub fn is_asked(sock: SockAddr) -> bool {
    let addr = Addr::v4(ADDRESS);
    if sock.port_be() != ASKED_PORT.to_be() || sock.addr() != addr {
        return false;
    }
    let mut ends = sk_lookup::ends(addr, addr, 0, PORT.to_be());
    if !sk_lookup::receives(sock.context(), sock.proto(), &mut ends) {
        return false;
    }
    sock.set_port(PORT.to_be());
    true
}

/// Whether a socket hears the resolver. It sees the port that it has asked.
#[inline(always)]
pub fn answers(sock: SockAddr) -> bool {
    if sock.port_be() != PORT.to_be() || sock.addr() != Addr::v4(ADDRESS) {
        return false;
    }
    sock.set_port(ASKED_PORT.to_be());
    true
}
