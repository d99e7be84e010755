//! Shows an answered datagram as coming from the address the process had sent to.
//!
//! - acts only on sockets of the agent's network namespace, on questions of tasks to their resolver, and on their shortcuts to services;
//! - never refuses: 1 is the only result;
//! - one program for IPv4 sockets and one for IPv6 sockets, with which many runtimes speak IPv4 as well.

use aya_ebpf::macros::cgroup_sock_addr;
use aya_ebpf::programs::SockAddrContext;
use swarm_common::verdict::Program;

use crate::socket_lb::published_ports::{self, SockAddr};

#[cgroup_sock_addr(recvmsg4)]
pub fn recvmsg4(context: SockAddrContext) -> i32 {
    published_ports::from_backend(SockAddr::v4(context.sock_addr), Program::Recvmsg4);
    1
}

#[cgroup_sock_addr(recvmsg6)]
pub fn recvmsg6(context: SockAddrContext) -> i32 {
    published_ports::from_backend(SockAddr::v6(context.sock_addr), Program::Recvmsg6);
    1
}
