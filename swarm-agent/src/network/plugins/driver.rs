//! The requests and replies of Docker's protocol `NetworkDriver` (libnetwork/drivers/remote/api).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use swarm_agent_core::datapath::{Grant, PluginLink, StaticRoute};
use swarm_agent_net::{Mac, sandbox::is_overlay_interface};
use swarm_agent_plugin::{Error, Plugin};
use swarm_model::{
    standalone::networking::{EndpointConfig, PortBinding},
    types::{NetworkSpec, Protocol, is_placeholder},
};
use tracing::debug;

use super::{
    ledger::Pool,
    protocol::{Reply, call, cidr, cidr_text, text},
};

/// The option with a MAC address, in both protocols.
pub(super) const MAC_OPTION: &str = "com.docker.network.endpoint.macaddress";
/// How long a call may take whose outcome does not matter.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest name of an interface, and of its beginning before three digits.
const MAX_NAME: usize = 15;
const MAX_PREFIX: usize = 12;

/// The reply to `GetCapabilities`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Capabilities {
    pub(super) is_global: bool,
    /// Whether it has the method `GwAllocCheck`.
    pub(super) checks_gateways: bool,
}

pub(super) async fn capabilities(plugin: &Plugin) -> Result<Capabilities, Error> {
    let reply = call(plugin, "NetworkDriver.GetCapabilities", Value::Null).await?;
    let scope: String = reply.get("Scope")?;
    if !matches!(scope.as_str(), "local" | "global") {
        return Err(reply.refuse("Scope", &scope));
    }
    Ok(Capabilities {
        is_global: scope == "global",
        checks_gateways: reply.get("GwAllocChecker")?,
    })
}

/// Sends a request whose reply, or failure, dockerd does not act on.
pub(super) async fn notify(plugin: &Plugin, method: &'static str, request: Value) {
    let reply: Result<IgnoredAny, _> = plugin.call(method, &request, NOTIFY_TIMEOUT).await;
    if let Err(error) = reply {
        debug!(%error, "ignoring the failure of a network plugin");
    }
}

/// `DiscoverNew` for this node: the address that others know, and the one that it has.
pub(super) fn discovery((address, bound): (IpAddr, IpAddr)) -> Value {
    const NODE_DISCOVERY: u8 = 1;
    let node = json!({"Address": address, "BindAddress": bound, "Self": true});
    json!({"DiscoveryType": NODE_DISCOVERY, "DiscoveryData": node})
}

pub(super) fn network_options(spec: &NetworkSpec) -> Value {
    let mut options = json!({
        "com.docker.network.enable_ipv4": !spec.no_ipv4,
        "com.docker.network.enable_ipv6": spec.ipv6.is_some(),
        "com.docker.network.generic": spec.options,
    });
    if spec.internal {
        options["com.docker.network.internal"] = true.into();
    }
    options
}

pub(super) fn create_network(id: &str, spec: &NetworkSpec, pools: &[Pool]) -> Value {
    let data = |is_ipv6| -> Vec<Value> {
        let of_family = pools.iter().filter(|it| it.is_ipv6() == is_ipv6);
        of_family.map(pool_data).collect()
    };
    json!({
        "NetworkID": id,
        "Options": network_options(spec),
        "IPv4Data": data(false),
        "IPv6Data": data(true),
    })
}

fn pool_data(pool: &Pool) -> Value {
    let mut data = json!({"AddressSpace": pool.address_space, "Pool": cidr_text(pool.subnet)});
    if let Some(gateway) = pool.gateway {
        data["Gateway"] = cidr_text(gateway).into();
    }
    for (name, address) in &pool.reserved {
        data["AuxAddresses"][name] = cidr_text(*address).into();
    }
    data
}

/// What names an endpoint in all requests.
pub(super) fn endpoint(network: &str, endpoint: &str) -> Value {
    json!({"NetworkID": network, "EndpointID": endpoint})
}

/// What a plugin learns of a container.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sandbox {
    pub(crate) exposed: BTreeSet<(u16, Protocol)>,
    /// The ports that the plugin may publish.
    pub(crate) published: Vec<PortBinding>,
    pub(crate) nameservers: Vec<String>,
}

impl Sandbox {
    /// The options of `Join`.
    pub(super) fn options(&self) -> Value {
        let number = |protocol| match protocol {
            Protocol::Tcp => libc::IPPROTO_TCP,
            Protocol::Udp => libc::IPPROTO_UDP,
            Protocol::Sctp => libc::IPPROTO_SCTP,
        };
        let exposed = (self.exposed.iter())
            .map(|(port, protocol)| json!({"Proto": number(*protocol), "Port": port}));
        let published = self.published.iter().map(|it| {
            let (first, last) = it.host_ports.unwrap_or_default();
            json!({
                "Proto": number(it.protocol), "IP": "", "Port": it.target,
                "HostIP": text(it.host_address), "HostPort": first, "HostPortEnd": last,
            })
        });
        json!({
            "com.docker.network.endpoint.exposedports": exposed.collect::<Vec<_>>(),
            "com.docker.network.portmap": published.collect::<Vec<_>>(),
        })
    }

    /// The options of `CreateEndpoint`.
    pub(super) fn endpoint_options(&self, config: &EndpointConfig, is_internal: bool) -> Value {
        let mut options = if is_internal {
            json!({})
        } else {
            self.options()
        };
        if !is_internal && !self.nameservers.is_empty() {
            options["com.docker.network.endpoint.dnsservers"] = json!(self.nameservers);
        }
        for (name, value) in &config.driver_options {
            options[name] = value.as_str().into();
        }
        if let Some(mac) = config.mac {
            options[MAC_OPTION] = BASE64_STANDARD.encode(mac).into();
        }
        options
    }
}

/// `Interface` in `CreateEndpoint`.
pub(super) fn interface(grant: &Grant) -> BTreeMap<&'static str, String> {
    let ipv4 = (grant.address.into(), grant.prefix_len);
    let ipv4 = (!is_placeholder(grant.address)).then(|| cidr_text(ipv4));
    BTreeMap::from([
        ("Address", text(ipv4)),
        ("AddressIPv6", text(grant.ipv6)),
        ("MacAddress", text(grant.mac.map(Mac))),
    ])
}

/// Adds the reply to `CreateEndpoint`, which may only fill in what the request has left empty.
pub(super) fn read_interface(reply: &Reply<'_>, grant: &mut Grant) -> Result<(), Error> {
    let (given, sent) = (reply.object("Interface")?, interface(grant));
    if let Some(address) = given.parse::<Ipv4Net>("Address")? {
        (grant.address, grant.prefix_len) = (address.addr(), address.prefix_len());
    }
    if let Some(address) = given.parse::<Ipv6Net>("AddressIPv6")? {
        grant.ipv6 = Some(address.into());
    }
    if let Some(mac) = given.parse::<String>("MacAddress")? {
        let mut bytes = [0; 6];
        let decoded = hex::decode_to_slice(mac.replace([':', '-'], ""), &mut bytes);
        decoded.map_err(|_| given.refuse("MacAddress", &mac))?;
        grant.mac = Some(bytes);
    }
    let mut both = sent.into_iter().zip(interface(grant).into_values());
    match both.find(|((_, sent), now)| !sent.is_empty() && sent != now) {
        Some(((name, sent), now)) => Err(given.invalid(format!("{name} is {sent}, not {now}"))),
        None => Ok(()),
    }
}

/// Reads the reply to `Join`.
pub(super) fn read_link(reply: &Reply<'_>) -> Result<PluginLink, Error> {
    let names = reply.object("InterfaceName")?;
    let name = |member, longest| {
        let name: String = names.get(member)?;
        let is_letter = |byte: u8| byte.is_ascii_graphic() && !b"/:%".contains(&byte);
        let is_ours = name == "lo" || is_overlay_interface(&name);
        if name.len() > longest || !name.bytes().all(is_letter) || is_ours {
            return Err(names.refuse(member, &name));
        }
        Ok(name)
    };
    let ipv4 = reply.parse::<Ipv4Addr>("Gateway")?.map(IpAddr::V4);
    let ipv6 = reply.parse::<Ipv6Addr>("GatewayIPv6")?.map(IpAddr::V6);
    let mut link = PluginLink {
        source: name("SrcName", MAX_NAME)?,
        prefix: name("DstPrefix", MAX_PREFIX)?,
        gateways: ipv4.into_iter().chain(ipv6).collect(),
        routes: Vec::new(),
        disables_gateway: reply.get("DisableGatewayService")?,
    };
    if link.prefix.is_empty() {
        "eth".clone_into(&mut link.prefix);
    }
    for route in reply.objects("StaticRoutes")? {
        add_route(&route, &mut link)?;
    }
    // The others may need a route to their gateway.
    link.routes.sort_by_key(|route| route.via.is_some());
    Ok(link)
}

/// A default route counts as a gateway, because a container's networks compete for it.
fn add_route(route: &Reply<'_>, link: &mut PluginLink) -> Result<(), Error> {
    const NEXT_HOP: i64 = 0;
    let to = route.require::<IpNet>("Destination")?.trunc();
    let has_hop = route.get::<i64>("RouteType")? == NEXT_HOP;
    let via = route.parse::<IpAddr>("NextHop")?.filter(|_| has_hop);
    let is_other_family = |it: &IpAddr| it.is_ipv6() != to.addr().is_ipv6();
    if let Some(via) = via.filter(is_other_family) {
        return Err(route.refuse("NextHop", &via.to_string()));
    }
    if to.prefix_len() > 0 {
        link.routes.push(StaticRoute { to: cidr(to), via });
    } else if link.gateways.iter().all(is_other_family) {
        link.gateways.push(via.unwrap_or_else(|| to.addr()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(value: Value) -> Reply<'static> {
        Reply {
            plugin: "p",
            method: "M",
            value,
        }
    }

    #[test]
    fn a_join_is_read_in_any_case_and_its_default_routes_are_gateways() {
        let link = read_link(&reply(json!({
            "interfacename": {"srcName": "v0", "DstPrefix": null},
            "Gateway": "",
            "StaticRoutes": [
                {"Destination": "10.9.0.7/16", "RouteType": 0, "NextHop": "169.254.1.1"},
                {"Destination": "169.254.1.1/32", "RouteType": 1, "NextHop": "10.0.0.1"},
                {"Destination": "0.0.0.0/0", "NextHop": "169.254.1.1"},
                {"Destination": "::/0", "RouteType": 1},
            ],
        })));
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let hop = ip("169.254.1.1");
        let routes = [((hop, 32), None), ((ip("10.9.0.0"), 16), Some(hop))];
        let expected = PluginLink {
            source: "v0".into(),
            prefix: "eth".into(),
            gateways: vec![hop, ip("::")],
            routes: routes.map(|(to, via)| StaticRoute { to, via }).into(),
            disables_gateway: false,
        };
        assert_eq!(link, Ok(expected));
    }

    #[test]
    fn nonsense_in_a_join_is_named() {
        let route = json!({"Destination": "10.0.0.0/8", "NextHop": "fe80::1"});
        for (value, reason) in [
            (json!({"Gateway": "fe80::1"}), "Gateway cannot be"),
            (json!({"InterfaceName": "v0"}), "has the wrong type"),
            (json!({"InterfaceName": {"SrcName": "swhost0"}}), "SrcName"),
            (json!({"InterfaceName": {"DstPrefix": "a/b"}}), "DstPrefix"),
            (json!({"StaticRoutes": [{}]}), "Destination is missing"),
            (json!({"StaticRoutes": [route]}), "NextHop cannot be"),
        ] {
            let error = read_link(&reply(value)).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_plugin_fills_in_an_interface_but_does_not_change_it() {
        let mut grant = Grant::default();
        let given = json!({"Address": "10.0.0.2/24", "MacAddress": "02:00:00:00:00:0A"});
        for _ in 0..2 {
            read_interface(&reply(json!({"Interface": given})), &mut grant).unwrap();
        }
        assert_eq!(interface(&grant)["Address"], "10.0.0.2/24");
        assert_eq!(grant.mac, Some([2, 0, 0, 0, 0, 10]));
        let other = reply(json!({"Interface": {"Address": "10.0.0.3/24"}}));
        let error = read_interface(&other, &mut grant).unwrap_err().to_string();
        assert!(error.ends_with("Address is 10.0.0.2/24, not 10.0.0.3/24"));
    }
}
