//! Packets that the programs answer themselves: ARP, echo requests to a gateway, and rejections.

pub mod arp;
pub mod echo;
pub mod reject;
