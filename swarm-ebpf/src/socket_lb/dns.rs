//! Redirects a task's DNS queries to the agent's resolver in the task's namespace, which does not
//! listen on port 53. Where no such resolver listens, as in containers of other engines, nothing is
//! changed.

use swarm_abi::Addr;
use swarm_abi::resolver::{ADDRESS, PORT, QUERY_PORT};

use crate::socket::SockAddr;
use crate::socket::sk_lookup::Query;

const RESOLVER: Addr = Addr::v4(ADDRESS);

/// Redirects a query to the resolver's port. Returns `true` if it has, and the program has nothing
/// else to do.
#[inline(always)]
pub fn redirect_query(sock: SockAddr) -> bool {
    if sock.port_be() != QUERY_PORT.to_be() || sock.addr() != RESOLVER {
        return false;
    }
    let mut query = Query::new();
    query.set([&RESOLVER, &RESOLVER], (0, PORT.to_be()));
    if !query.is_received(sock.context(), sock.proto()) {
        return false;
    }
    sock.set_port(PORT.to_be());
    true
}

/// Restores port 53 as the source of a reply of the resolver. Returns `true` if it has.
#[inline(always)]
pub fn restore_reply(sock: SockAddr) -> bool {
    if sock.port_be() != PORT.to_be() || sock.addr() != RESOLVER {
        return false;
    }
    sock.set_port(QUERY_PORT.to_be());
    true
}
