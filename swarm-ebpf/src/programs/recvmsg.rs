//! Shows a reply as coming from the address to which the process had sent.
//!
//! - acts only on sockets of the agent's network namespace, on DNS queries of tasks, and on their
//!   sockets' connections to VIPs;
//! - never refuses: 1 is the only result;
//! - one program for IPv4 sockets and one for IPv6 sockets, which many runtimes use for IPv4 as
//!   well.

use aya_ebpf::macros::cgroup_sock_addr;
use aya_ebpf::programs::SockAddrContext;
use swarm_abi::verdict::Program;

use crate::socket::SockAddr;
use crate::socket_lb;

#[cgroup_sock_addr(recvmsg4)]
pub fn recvmsg4(context: SockAddrContext) -> i32 {
    socket_lb::from_backend(SockAddr::v4(context.sock_addr), Program::Recvmsg4);
    1
}

#[cgroup_sock_addr(recvmsg6)]
pub fn recvmsg6(context: SockAddrContext) -> i32 {
    socket_lb::from_backend(SockAddr::v6(context.sock_addr), Program::Recvmsg6);
    1
}
