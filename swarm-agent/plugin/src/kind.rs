//! The kinds of plugin that the agent can use, and their names in Docker's protocols.

use std::fmt;

use swarm_core::model::Drivers;

/// What a plugin provides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Volumes.
    Volume,
}

impl Kind {
    /// The kind for an entry of `interface.types` in a managed plugin's configuration.
    pub fn of_interface(interface: &str) -> Option<Self> {
        let name = interface.strip_prefix("docker.")?.strip_suffix("/1.0")?;
        Self::of_protocol(name)
    }

    /// The kind for an entry of `Implements` in a socket plugin's reply to its activation.
    pub(crate) fn of_protocol(name: &str) -> Option<Self> {
        (name.eq_ignore_ascii_case("VolumeDriver")).then_some(Self::Volume)
    }

    /// The list in which a node reports plugins of this kind.
    pub(crate) const fn list(self, drivers: &mut Drivers) -> &mut Vec<String> {
        match self {
            Self::Volume => &mut drivers.volume,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Volume => "volume",
        })
    }
}
