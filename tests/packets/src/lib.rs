//! Tests of the eBPF programs on the host: no privileges, no kernel, a million packets in seconds.
//!
//! [`node`] is a node whose programs are functions of this process, [`cluster`] two of them with
//! their tasks and the underlay between them. [`conversations`] sends conversations through the
//! cluster, and checks each packet against rules that hold whatever happens. [`packet`] builds
//! packets and [`world`] fills maps, for the tests in the kernel (`tests/bpf`) as well.

pub mod cluster;
pub mod conversations;
pub mod dual_stack;
pub mod edges;
pub mod forged;
pub mod ipv6;
pub mod maps;
pub mod node;
pub mod packet;
pub mod policy;
pub mod received;
pub mod world;
