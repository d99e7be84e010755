//! Sends a datagram of an unconnected socket to a backend of the published port it names.
//!
//! - acts only on sockets of the agent's network namespace, on DNS queries of tasks, and on their
//!   sockets' connections to VIPs;
//! - refuses datagrams to the data path port of another node, and nothing else;
//! - IPv6 sockets that send to an IPv4 address come to `sendmsg4`, and the kernel does not let
//!   `sendmsg6` change an IPv6 address to one.

use aya_ebpf::macros::cgroup_sock_addr;
use aya_ebpf::programs::SockAddrContext;
use swarm_abi::verdict::Program;

use crate::socket::SockAddr;
use crate::socket_lb;

#[cgroup_sock_addr(sendmsg4)]
pub fn sendmsg4(context: SockAddrContext) -> i32 {
    socket_lb::to_backend(SockAddr::v4(context.sock_addr), Program::Sendmsg4)
}

#[cgroup_sock_addr(sendmsg6)]
pub fn sendmsg6(context: SockAddrContext) -> i32 {
    socket_lb::to_backend(SockAddr::v6(context.sock_addr), Program::Sendmsg6)
}
