//! Reads the host's netfilter rules with iptables and nft.

use std::{
    net::Ipv4Addr,
    process::Stdio,
    time::{Duration, Instant},
};

use swarm_agent_core::host_firewall::Firewall;
use swarm_agent_net::{NetError, Netlink};
use swarm_model::{
    netfilter::{Dump, Route, Topology, needed_sets},
    types::Subnet,
};
use tokio::{process::Command, time::timeout};

use super::{interfaces::is_nat_bridge, route};

/// The least time between two readings. The host's network is read at each of its changes, which
/// every container causes, and at least twice a minute.
const PERIOD: Duration = Duration::from_secs(25);
/// How long a tool may take. iptables waits for a lock.
const TOOL_TIMEOUT: Duration = Duration::from_secs(5);
/// The destination of the default route.
const EVERYWHERE: Subnet = Subnet {
    address: Ipv4Addr::UNSPECIFIED,
    prefix_len: 0,
};

/// Keeps the last reading.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    last: Option<(Instant, Firewall)>,
}

impl Reader {
    /// The firewall of the agent's network namespace. A tool that hangs opens no port: the earlier
    /// rules stay.
    pub(crate) async fn read(&mut self, netlink: &Netlink) -> Result<Firewall, NetError> {
        let mut firewall = match self.last.clone() {
            Some((time, firewall)) if time.elapsed() < PERIOD => firewall,
            last => {
                let firewall = match dump().await {
                    Ok(dump) => Firewall::new(&dump),
                    Err(error) => {
                        tracing::warn!(finding = "retry", %error, "cannot read the host's firewall; its changes are missed");
                        last.map_or_default(|(_, firewall)| firewall)
                    }
                };
                self.last = Some((Instant::now(), firewall.clone()));
                firewall
            }
        };
        if firewall.names_ports() {
            firewall.topology = topology(netlink).await?;
        }
        Ok(firewall)
    }
}

pub(crate) async fn dump() -> anyhow::Result<Dump> {
    let (iptables, ip6tables, listing) = tokio::try_join!(
        output("iptables-save", &[]),
        output("ip6tables-save", &[]),
        output("nft", &["--json", "--terse", "list", "ruleset"]),
    )?;

    let sets = needed_sets(&listing);
    let mut nftables = vec![listing];
    for [family, table, name] in &sets {
        nftables.push(output("nft", &["--json", "list", "set", family, table, name]).await?);
    }
    Ok(Dump {
        iptables,
        ip6tables,
        nftables,
    })
}

/// Empty if the tool does not exist, or the kernel lacks its tables.
async fn output(tool: &str, words: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new(tool);
    command.args(words).stdin(Stdio::null()).kill_on_drop(true);
    let ended = timeout(TOOL_TIMEOUT, command.output()).await;
    let output = ended.map_err(|_| anyhow::anyhow!("{tool} has not ended in {TOOL_TIMEOUT:?}"))?;
    Ok(output.map_or_default(|output| String::from_utf8_lossy(&output.stdout).into_owned()))
}

pub(crate) async fn topology(netlink: &Netlink) -> Result<Topology, NetError> {
    let links = netlink.links().await?;
    let mut routes = route::outside(&route::read(netlink).await?, &links);
    routes.retain(|(_, interface)| !is_nat_bridge(interface));

    let default_route = netlink.default_route().await?;
    let uplink =
        default_route.and_then(|route| links.iter().find(|link| link.index == route.ifindex));
    routes.extend(uplink.map(|link| (EVERYWHERE, link.name.clone())));

    let own = Ipv4Addr::LOCALHOST.into();
    let network = super::interfaces::classify(&links, &netlink.addresses().await?, own);
    Ok(Topology {
        addresses: network
            .addresses
            .iter()
            .map(|(address, _)| *address)
            .collect(),
        routes: (routes
            .into_iter()
            .map(|(subnet, interface)| Route { subnet, interface }))
        .collect(),
    })
}
