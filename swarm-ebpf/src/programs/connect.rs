//! Sends a connection of a node's own process to a backend of the published port it names.
//!
//! - acts only on sockets of the agent's network namespace, on DNS queries of tasks, and on their
//!   sockets' connections to VIPs;
//! - refuses datagrams to the data path port of another node, and nothing else;
//! - one program for IPv4 sockets and one for IPv6 sockets, which many runtimes use for IPv4 as
//!   well.

use aya_ebpf::macros::cgroup_sock_addr;
use aya_ebpf::programs::SockAddrContext;
use swarm_abi::verdict::Program;

use crate::socket::SockAddr;
use crate::socket_lb;

#[cgroup_sock_addr(connect4)]
pub fn connect4(context: SockAddrContext) -> i32 {
    socket_lb::to_backend(SockAddr::v4(context.sock_addr), Program::Connect4)
}

#[cgroup_sock_addr(connect6)]
pub fn connect6(context: SockAddrContext) -> i32 {
    socket_lb::to_backend(SockAddr::v6(context.sock_addr), Program::Connect6)
}
