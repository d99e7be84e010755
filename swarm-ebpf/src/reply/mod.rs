//! Packets to which the programs reply themselves: ARP, echo requests to a gateway, and rejections.

pub mod arp;
pub mod echo;
pub mod reject;
