//! The drivers of networks, and what each of them can do.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

/// The driver of a network. It is stored and sent as its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum NetworkDriver {
    /// A subnet of one node, whose gateway is the host.
    Bridge,
    /// The host's own interfaces.
    Host,
    /// Interfaces on a NIC of the node, with the NIC's MAC address.
    Ipvlan,
    /// Interfaces on a NIC of the node, each with its own MAC address.
    Macvlan,
    /// No interface: the network `none`, and config-only networks.
    Null,
    /// VXLAN between the nodes.
    Overlay,
    /// A network plugin, which makes the interfaces itself.
    Plugin(String),
    /// The empty name, as earlier releases read a missing one. No network can be created with it.
    #[default]
    Unnamed,
}

/// Where the networks of a driver can exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scopes {
    /// On one node.
    Local,
    /// In the swarm.
    Swarm,
    /// On one node, unless the request asks for the swarm.
    Both,
}

impl NetworkDriver {
    /// The drivers of this release, ordered by name.
    pub const BUILT_IN: [Self; 6] = [
        Self::Bridge,
        Self::Host,
        Self::Ipvlan,
        Self::Macvlan,
        Self::Null,
        Self::Overlay,
    ];

    /// Docker's name for it.
    pub fn name(&self) -> &str {
        match self {
            Self::Bridge => "bridge",
            Self::Host => "host",
            Self::Ipvlan => "ipvlan",
            Self::Macvlan => "macvlan",
            Self::Null => "null",
            Self::Overlay => "overlay",
            Self::Plugin(name) => name,
            Self::Unnamed => "",
        }
    }

    /// Its name, if it is a plugin.
    pub fn plugin(&self) -> Option<&str> {
        matches!(self, Self::Plugin(_)).then(|| self.name())
    }

    /// Where its networks can exist.
    pub const fn scopes(&self) -> Scopes {
        match self {
            Self::Bridge | Self::Host | Self::Null | Self::Unnamed => Scopes::Local,
            Self::Ipvlan | Self::Macvlan | Self::Plugin(_) => Scopes::Both,
            Self::Overlay => Scopes::Swarm,
        }
    }

    /// Whether containers get veths, to which the programs are attached.
    pub const fn has_veths(&self) -> bool {
        match self {
            Self::Bridge | Self::Overlay => true,
            Self::Host
            | Self::Ipvlan
            | Self::Macvlan
            | Self::Null
            | Self::Plugin(_)
            | Self::Unnamed => false,
        }
    }

    /// Whether containers get interfaces whose packets no program handles. Such a network has no
    /// VIPs, published ports, policies or encryption.
    pub const fn bypasses_data_path(&self) -> bool {
        match self {
            Self::Ipvlan | Self::Macvlan | Self::Plugin(_) => true,
            Self::Bridge | Self::Host | Self::Null | Self::Overlay | Self::Unnamed => false,
        }
    }

    /// Whether containers get sub-interfaces of an interface of the host.
    pub const fn has_parent(&self) -> bool {
        match self {
            Self::Ipvlan | Self::Macvlan => true,
            Self::Bridge
            | Self::Host
            | Self::Null
            | Self::Overlay
            | Self::Plugin(_)
            | Self::Unnamed => false,
        }
    }

    /// Whether the interfaces of all containers have the MAC address of that parent.
    pub const fn shares_mac(&self) -> bool {
        match self {
            Self::Ipvlan => true,
            Self::Bridge
            | Self::Host
            | Self::Macvlan
            | Self::Null
            | Self::Overlay
            | Self::Plugin(_)
            | Self::Unnamed => false,
        }
    }

    /// Whether the policy labels of its networks are enforced.
    pub const fn enforces_policy(&self) -> bool {
        match self {
            Self::Overlay => true,
            Self::Bridge
            | Self::Host
            | Self::Ipvlan
            | Self::Macvlan
            | Self::Null
            | Self::Plugin(_)
            | Self::Unnamed => false,
        }
    }
}

impl From<&str> for NetworkDriver {
    fn from(name: &str) -> Self {
        let mut known = Self::BUILT_IN.into_iter().chain([Self::Unnamed]);
        (known.find(|it| it.name() == name)).unwrap_or_else(|| Self::Plugin(name.into()))
    }
}

impl From<String> for NetworkDriver {
    fn from(name: String) -> Self {
        name.as_str().into()
    }
}

impl From<NetworkDriver> for String {
    fn from(driver: NetworkDriver) -> Self {
        driver.name().into()
    }
}

impl fmt::Display for NetworkDriver {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use serde::de::{IntoDeserializer as _, value::Error};

    use super::*;

    #[test]
    fn a_driver_is_stored_as_its_name() {
        for (name, driver) in [
            ("bridge", NetworkDriver::Bridge),
            ("host", NetworkDriver::Host),
            ("ipvlan", NetworkDriver::Ipvlan),
            ("macvlan", NetworkDriver::Macvlan),
            ("null", NetworkDriver::Null),
            ("overlay", NetworkDriver::Overlay),
            ("weave", NetworkDriver::Plugin("weave".into())),
            ("", NetworkDriver::default()),
        ] {
            let read: Result<_, Error> = NetworkDriver::deserialize(name.into_deserializer());
            assert_eq!(read.unwrap(), driver);
            assert_eq!(String::from(driver), name);
        }
    }
}
