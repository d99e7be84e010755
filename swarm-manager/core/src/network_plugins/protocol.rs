//! The calls of Docker's protocols for network and IPAM plugins, with their JSON.

use alloc::{
    borrow::ToOwned as _,
    collections::BTreeMap,
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::{fmt::Display, net::Ipv4Addr};

use serde::{Deserialize, Serialize};
use swarm_model::{agent_call::PluginMethod, types::Network};

/// The key of a gateway in a pool's data, and the type of a request for one.
pub(super) const GATEWAY: &str = "com.docker.network.gateway";
/// Asks the plugin not to reuse an address at once. SwarmKit sets it in every request.
const SERIAL: &str = "com.docker.network.ipam.serial";

type Texts = BTreeMap<String, String>;

/// A call about one network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Asks for the name of the global address space.
    AddressSpaces,
    /// Asks for the network's pool in this address space.
    RequestPool(String),
    /// Asks for this address, or for any.
    RequestAddress(Purpose, Option<Ipv4Addr>),
    /// Announces the network to its driver.
    AllocateNetwork,
    /// Returns an address.
    ReleaseAddress(Ipv4Addr),
    /// Returns the pool.
    ReleasePool,
    /// Withdraws the network from its driver.
    FreeNetwork,
}

/// What an address is requested for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The network's gateway.
    Gateway,
    /// The next task or service.
    Spare,
    /// A standalone container, a reserved address, or one that is in use already.
    Other,
}

/// A call as it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The plugin's name.
    pub plugin: String,
    /// The method.
    pub method: PluginMethod,
    /// Its JSON.
    pub body: Body,
}

/// The JSON of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Body(BTreeMap<&'static str, Member>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
enum Member {
    Flag(bool),
    Text(String),
    Options(Texts),
    Pools(Vec<Texts>),
}

/// The members of all replies. Go sends `null` for an empty map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Reply {
    pub(super) global_default_address_space: String,
    #[serde(rename = "PoolID", alias = "PoolId")]
    pub(super) pool_id: String,
    pub(super) pool: String,
    pub(super) address: String,
    pub(super) data: Option<Texts>,
    pub(super) options: Option<Texts>,
}

impl Call {
    pub(super) const fn method(&self) -> PluginMethod {
        match self {
            Self::AddressSpaces => PluginMethod::GetDefaultAddressSpaces,
            Self::RequestPool(_) => PluginMethod::RequestPool,
            Self::RequestAddress(..) => PluginMethod::RequestAddress,
            Self::AllocateNetwork => PluginMethod::AllocateNetwork,
            Self::ReleaseAddress(_) => PluginMethod::ReleaseAddress,
            Self::ReleasePool => PluginMethod::ReleasePool,
            Self::FreeNetwork => PluginMethod::FreeNetwork,
        }
    }

    pub(super) fn plugin<'a>(&self, network: &'a Network) -> &'a str {
        if matches!(self, Self::AllocateNetwork | Self::FreeNetwork) {
            network.spec.driver.name()
        } else {
            &network.spec.ipam_driver
        }
    }

    /// What to send for it.
    pub fn request(&self, network: &Network) -> Request {
        let pool = network.plugins.pool.as_ref();
        let pool_id = || ("PoolID", text(pool.map(|it| &it.id)));
        let network_id = || ("NetworkID", text(Some(&network.id)));
        let members = match self {
            Self::AddressSpaces => BTreeMap::new(),
            Self::RequestPool(space) => BTreeMap::from([
                ("AddressSpace", text(Some(space))),
                ("Pool", text(network.named_subnet())),
                ("SubPool", text(network.spec.range())),
                (
                    "Options",
                    Member::Options(network.spec.ipam_options.clone()),
                ),
                ("V6", Member::Flag(false)),
            ]),
            Self::RequestAddress(purpose, address) => BTreeMap::from([
                pool_id(),
                ("Address", text(*address)),
                ("Options", address_options(network, *purpose)),
            ]),
            Self::AllocateNetwork => {
                let [ipv4, ipv6] = pools(network);
                let mut options = network.spec.options.clone();
                options.extend(network.driver_options().clone());
                BTreeMap::from([
                    network_id(),
                    ("Options", Member::Options(options)),
                    ("IPv4Data", ipv4),
                    ("IPv6Data", ipv6),
                ])
            }
            Self::ReleaseAddress(address) => {
                BTreeMap::from([pool_id(), ("Address", text(Some(address)))])
            }
            Self::ReleasePool => BTreeMap::from([pool_id()]),
            Self::FreeNetwork => BTreeMap::from([network_id()]),
        };
        Request {
            plugin: self.plugin(network).to_owned(),
            method: self.method(),
            body: Body(members),
        }
    }
}

fn text(value: Option<impl Display>) -> Member {
    Member::Text(value.map_or_default(|it| it.to_string()))
}

fn address_options(network: &Network, purpose: Purpose) -> Member {
    let mut options = network.spec.ipam_options.clone();
    (options.entry(SERIAL.into())).or_insert_with(|| "true".into());
    if purpose == Purpose::Gateway {
        options.insert("RequestAddressType".into(), GATEWAY.into());
    }
    Member::Options(options)
}

/// The IPv4 and the IPv6 subnet, each with its gateway.
fn pools(network: &Network) -> [Member; 2] {
    let entry = |subnet: &dyn Display, gateway: &dyn Display, prefix_len: u8| {
        Texts::from([
            ("AddressSpace".into(), String::new()),
            ("Pool".into(), subnet.to_string()),
            ("Gateway".into(), format!("{gateway}/{prefix_len}")),
        ])
    };
    let ipv4 = network.allocation.filter(|_| !network.spec.no_ipv4);
    let ipv6 = network.allocation.and_then(|it| it.ipv6);
    [
        ipv4.map(|it| entry(&it.subnet, &it.gateway, it.subnet.prefix_len)),
        ipv6.map(|it| entry(&it.subnet, &it.gateway, it.subnet.prefix_len)),
    ]
    .map(|pool| Member::Pools(Vec::from_iter(pool)))
}
