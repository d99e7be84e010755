//! The addresses of nodes, which are never banned, and the nodes that do not enforce bans.

use alloc::{format, string::String, vec::Vec};
use core::net::IpAddr;

use crate::{feature_level, types::Node};

/// How many nodes a warning names.
const NAMED: usize = 10;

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

pub fn is_too_old(node: &Node) -> bool {
    let description = node.description.as_ref();
    description.is_some_and(|found| found.feature_level < feature_level::BANS)
}

/// A warning that names the nodes whose agents know no bans.
pub fn unenforced_bans<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Option<String> {
    let old = nodes.into_iter().filter(|node| is_too_old(node));
    let mut names: Vec<&str> = old.map(name).collect();
    if names.len() > NAMED {
        names.truncate(NAMED);
        names.push("and others");
    }
    let release = feature_level::release(feature_level::BANS);
    (!names.is_empty()).then(|| {
        let names = names.join(", ");
        format!("bans are not enforced on {names}: that needs version {release} of the agent")
    })
}
