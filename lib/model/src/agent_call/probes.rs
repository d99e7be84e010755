//! A node's part in a network test, and the test's report. The serde names of the report are the
//! JSON of `swarm-manager network test`.

use alloc::{string::String, vec::Vec};
use core::{net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::id::NodeId;

/// How a probe travels to another node and back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProbePath {
    /// As from task to task.
    #[default]
    Overlay,
    /// The same on an encrypted network.
    Encrypted,
    /// As from a client to a published port of the sender's node, whose backend is on the other.
    Mesh,
}

/// What a node sets up for a test.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeRequest {
    /// The node's addresses follow from it. No other node of any running test has it.
    pub number: u16,
    /// Whether the node takes part in [`ProbePath::Encrypted`].
    pub encrypts: bool,
    /// Whether some nodes of the test encrypt every network, so that tasks have the lower MTU.
    pub has_public_pairs: bool,
    /// The published port of [`ProbePath::Mesh`]; `None` leaves that path out.
    pub mesh_port: Option<u16>,
    /// The nodes that it probes. They probe it, too.
    pub partners: Vec<ProbePartner>,
}

/// Another node in a [`ProbeRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbePartner {
    pub node: NodeId,
    pub number: u16,
    /// Its data path address.
    pub address: IpAddr,
    pub encrypts: bool,
    /// Always true. An agent of 0.6.0 sends bursts of TCP only to a partner that has it.
    pub takes_bursts: bool,
}

/// What a node has seen during a test.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeObservations {
    pub links: Vec<ProbeLink>,
    /// The source of the last VXLAN packet that it has dropped meanwhile as from an unknown node.
    pub unknown_sender: Option<IpAddr>,
    /// The node's interface to the other nodes.
    pub interface: String,
    /// The partners through which every burst of TCP was lost.
    pub lost_bursts: Vec<LostBurst>,
}

/// The loss of TCP segments that were sent as one GSO packet through the mesh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostBurst {
    /// The partner's number.
    pub partner: u16,
    /// Whether the partner has sent them.
    pub is_reply: bool,
}

/// What a node has seen of one partner on one path. Lengths are those of IP packets, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeLink {
    /// The partner's number.
    pub partner: u16,
    pub path: ProbePath,
    /// Whether the node could send a request at all.
    pub has_sent: bool,
    /// The MTU of the node's tasks on this path.
    pub full_size: u16,
    /// The longest reply to the node's own requests; 0 for none.
    pub longest_reply: u16,
    /// The longest of the partner's requests that has arrived; 0 for none.
    pub longest_request: u16,
    /// The shortest round-trip time.
    pub rtt: Option<Duration>,
    /// The share of probes that did not return, once the path had passed.
    pub loss_percent: u16,
    /// Whether the partner has replied to a ping on the overlay. Linux offloads no checksum of ICMP.
    pub has_pinged: bool,
    /// Whether datagrams that were sent with `UDP_SEGMENT` are lost, although single ones pass.
    pub loses_bursts: bool,
}

/// The outcome of a network test. Nodes are named by their host names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkTestReport {
    /// The nodes that took part.
    pub nodes: Vec<String>,
    /// Whether only some of their pairs were tested.
    pub is_sample: bool,
    pub results: Vec<ProbeResult>,
    /// Empty if the test has passed.
    pub problems: Vec<NetworkProblem>,
    pub untested: Vec<UntestedNode>,
}

/// The round trips from one node to another on one path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProbeResult {
    pub from: String,
    pub to: String,
    pub path: ProbePath,
    /// The shortest round-trip time; `None` if no probe has returned.
    pub rtt_micros: Option<u64>,
    /// The length of a full-size probe, in bytes.
    pub full_size: u16,
    /// The length of the longest probe that has returned.
    pub longest: u16,
    /// The share of probes that did not return, on a path that has passed a full-size one.
    pub loss_percent: u16,
    /// The [`NetworkProblem::cause`] of a failure.
    pub cause: Option<String>,
}

/// The likely cause of some failures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkProblem {
    /// A name for scripts, such as `port-blocked`.
    pub cause: String,
    /// What has failed between which nodes, and what to do.
    pub message: String,
}

/// A node that took no part in a test.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UntestedNode {
    pub node: String,
    pub reason: String,
}

/// The port of every socket of a test.
pub const PROBE_PORT: u16 = swarm_abi::notifications::PORT;
