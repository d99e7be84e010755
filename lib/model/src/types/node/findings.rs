//! Faults that only a node's agent can see. They are part of its description, so each change is a
//! write to the Raft log: no field has a number that changes often.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{id::NodeId, time::Timestamp};

/// The faults that an agent has found. The leader turns them into problems.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostFindings {
    /// The overlay paths to peers on which background probes are lost.
    pub paths: Vec<PathFault>,
    /// Whether none of the last peers that the node has probed replies.
    pub is_cut_off: bool,
    /// The connections of services that policies on this node have denied lately.
    pub denials: Vec<Denial>,
    /// The disks that are nearly full.
    pub disks: Vec<FullDisk>,
    /// The disks that take no writes.
    pub unwritable: Vec<UnwritableDisk>,
    /// The error of the probes of containerd. Empty while it replies.
    pub containerd_error: String,
    /// The runtime's refusal of a trial start. Empty while containers start.
    pub start_error: String,
    /// The end of the node's certificate, if its renewal is overdue.
    pub certificate_expires: Option<Timestamp>,
    /// The seconds by which the node's clock is ahead of the leader's, if that is a problem.
    pub clock_skew_secs: i64,
    /// The peers whose WireGuard tunnel completes no handshake.
    pub silent_tunnels: Vec<NodeId>,
    /// The peers across a public network with which it still exchanges clear text.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cleartext_peers: Vec<NodeId>,
    /// The UDP port of the next WireGuard keys, if some peers are reached only with the earlier ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stalled_tunnel_port: Option<u16>,
    /// The host's name servers that reply neither to tasks nor to probes.
    pub dead_name_servers: Vec<core::net::IpAddr>,
    /// The node's advertised address, if the host has had it and no longer does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_address: Option<core::net::IpAddr>,
    /// The node's part in each ingress address.
    pub ingress: Vec<crate::types::AddressReport>,
    /// The host's routes, as [`crate::host_routes::summarise`] leaves them.
    pub routes: Vec<crate::types::Subnet>,
    /// The warnings of the agent's log that need an operator.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub logged: Vec<LoggedFault>,
    /// The warnings, accessed through [`super::NodeDescription::conditions`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<crate::types::Condition>,
}

impl HostFindings {
    /// Most entries of each list of faults.
    pub const MAX: usize = 16;

    /// Whether the node can start no task now.
    pub fn prevent_starts(&self) -> bool {
        !(self.unwritable.is_empty()
            && self.containerd_error.is_empty()
            && self.start_error.is_empty())
    }

    /// Whether the node should get no new task.
    pub fn show_sickness(&self) -> bool {
        self.prevent_starts() || self.disks.iter().any(|it| it.is_exhausted)
    }

    /// Whether nothing was found.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A peer from which probes do not return.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PathFault {
    pub peer: NodeId,
    /// Whether all are lost, and not only some.
    pub is_broken: bool,
    /// Whether only those of the full MTU are lost.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_narrow: bool,
}

/// A warning of the agent's log that needs an operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoggedFault {
    /// The message with its fields, which can name a user's files and hosts.
    pub text: String,
    /// Whether the agent tries again only after a restart.
    pub needs_restart: bool,
}

/// Connections that a policy denies.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Denial {
    /// The name of the service that opens them.
    pub source: String,
    /// Their destination as `policy check` takes it, such as `db:5432/tcp`.
    pub destination: String,
    /// The DNS name that `outside` stands for there, or empty. It can carry data.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub dns_name: String,
}

/// A file system that is nearly full.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FullDisk {
    /// The directory of the agent or of containerd that is on it.
    pub path: String,
    /// The share that is used, as `df` prints it.
    pub percent: u16,
    /// Whether that is the share of its inodes, and not of its bytes.
    pub is_of_inodes: bool,
    /// Whether too little is left for new tasks.
    pub is_exhausted: bool,
    /// Its largest consumer, such as `volume db`. Empty until that has been measured.
    pub consumer: String,
}

/// A file system on which a write fails or hangs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnwritableDisk {
    /// The directory of the agent or of containerd that is on it.
    pub path: String,
    pub error: String,
}
