//! Packets to which the programs reply themselves: ARP, neighbour discovery, echo requests to a
//! gateway, and rejections.

pub mod echo;
pub mod ingress_address;
pub mod neighbour;
pub mod reject;
