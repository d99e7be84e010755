//! The addresses of nodes, which are never banned.

use alloc::{format, string::String};
use core::net::IpAddr;

use crate::types::Node;

fn name(node: &Node) -> &str {
    let description = node.description.as_ref();
    description.map_or(node.id.as_str(), |found| &found.hostname)
}

/// The addresses of a node that no ban may cover, each with its owner.
pub fn owned_addresses(node: &Node) -> impl Iterator<Item = (IpAddr, String)> {
    let manager = node.manager.as_ref().map(|manager| manager.addr.ip());
    let all = [node.status.addr, node.status.data_path_addr, manager];
    let reported = node.description.iter().flat_map(|found| &found.addresses);
    let all = all.into_iter().flatten().chain(reported.copied());
    all.map(move |address| (address, format!("node {}", name(node))))
}
