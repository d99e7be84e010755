//! The kinds of plugin that the agent can use, and their names in Docker's protocols.

use std::fmt;

use serde::{Deserialize, Serialize};
use swarm_model::types::Drivers;

/// What a plugin provides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// Volumes.
    Volume,
    /// A destination for containers' output.
    Log,
    /// Networks, and containers' interfaces on them.
    Network,
    /// Subnets and addresses.
    Ipam,
    /// The values of secrets.
    Secret,
}

/// Each kind's protocol. A managed plugin's configuration has these names in lower case.
const PROTOCOLS: [(&str, Kind); 5] = [
    ("VolumeDriver", Kind::Volume),
    ("LogDriver", Kind::Log),
    ("NetworkDriver", Kind::Network),
    ("IpamDriver", Kind::Ipam),
    ("SecretProvider", Kind::Secret),
];

impl Kind {
    /// The kind for an entry of `interface.types` in a managed plugin's configuration.
    pub fn of_interface(interface: &str) -> Option<Self> {
        let name = interface.strip_prefix("docker.")?.strip_suffix("/1.0")?;
        Self::of_protocol(name)
    }

    /// The kind for an entry of `Implements` in a socket plugin's reply to its activation.
    pub(crate) fn of_protocol(name: &str) -> Option<Self> {
        let mut protocols = PROTOCOLS.into_iter();
        protocols.find_map(|(it, kind)| it.eq_ignore_ascii_case(name).then_some(kind))
    }

    /// The list in which a node reports plugins of this kind, if placement depends on them.
    pub(crate) const fn list(self, drivers: &mut Drivers) -> Option<&mut Vec<String>> {
        match self {
            Self::Volume => Some(&mut drivers.volume),
            Self::Log => Some(&mut drivers.log),
            Self::Network => Some(&mut drivers.network),
            Self::Ipam | Self::Secret => None,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Volume => "volume",
            Self::Log => "log",
            Self::Network => "network",
            Self::Ipam => "IPAM",
            Self::Secret => "secret",
        })
    }
}
