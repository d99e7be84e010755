//! Redirects a task's DNS queries to the agent's resolver in the task's namespace, which does not
//! listen on port 53. Where no such resolver listens, as in containers of other engines, nothing is
//! changed.

use swarm_common::resolver::{PORT, QUERY_PORT};

use crate::ip::{Family, Ip};
use crate::socket::{SockAddr, sk_lookup};

/// Redirects a query to the resolver's port. Returns `true` if it has, and the program has nothing
/// else to do.
#[inline(always)]
pub fn redirect_query(sock: SockAddr) -> bool {
    let addr = Ip::RESOLVER;
    if sock.port_be() != QUERY_PORT.to_be() || sock.addr() != addr {
        return false;
    }
    let mut tuple = Ip::sock_tuple(addr, addr, 0, PORT.to_be());
    if !sk_lookup::receives(sock.context(), sock.proto(), &mut tuple) {
        return false;
    }
    sock.set_port(PORT.to_be());
    true
}

/// Restores port 53 as the source of a reply of the resolver. Returns `true` if it has.
#[inline(always)]
pub fn restore_reply(sock: SockAddr) -> bool {
    if sock.port_be() != PORT.to_be() || sock.addr() != Ip::RESOLVER {
        return false;
    }
    sock.set_port(QUERY_PORT.to_be());
    true
}
