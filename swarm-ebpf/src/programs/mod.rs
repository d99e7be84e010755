//! The entry points: one hook per file.
#![expect(
    clippy::not_unsafe_ptr_arg_deref,
    reason = "`#[classifier]` makes such functions, whose argument is the kernel's"
)]

mod connect;
mod getpeername;
mod recvmsg;
mod sendmsg;
mod task_ingress;
// The host has no TCP.
#[cfg(target_arch = "bpf")]
mod track_sockets;
mod tunnel_ingress;
mod underlay_ingress;
// The host has no XDP.
#[cfg(target_arch = "bpf")]
mod xdp_ingress;

pub use connect::{connect4, connect6};
pub use getpeername::{getpeername4, getpeername6};
pub use recvmsg::{recvmsg4, recvmsg6};
pub use sendmsg::{sendmsg4, sendmsg6};
pub use task_ingress::tc_task_ingress;
#[cfg(target_arch = "bpf")]
pub use track_sockets::track_sockets;
pub use tunnel_ingress::tc_tunnel_ingress;
pub use underlay_ingress::tc_underlay_ingress;
#[cfg(target_arch = "bpf")]
pub use xdp_ingress::xdp_underlay_ingress;
