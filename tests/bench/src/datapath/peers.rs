//! The paths that ours is compared with: a bare cable, a bridge, and the kernel's VXLAN device on
//! a bridge with a veth per container, as Docker builds its overlay.

use std::{
    net::Ipv4Addr,
    process::{Child, Stdio},
};

use swarm_testkit::{
    lab::Lab,
    netns::{Netns, ip, run, shorten_frames},
    traffic::{Endpoint, Frontend},
};

/// Two endpoints and the link between them.
#[derive(Debug)]
pub(crate) struct Path {
    pub(crate) from: Endpoint,
    pub(crate) to: Endpoint,
    /// The namespaces at the ends of the cable, which is called `eth0` in both.
    pub(crate) cable: [Netns; 2],
}

impl Path {
    /// Endpoints with no underlay between them.
    pub(crate) fn direct(from: Endpoint, to: Endpoint) -> Self {
        let cable = [from.netns.clone(), to.netns.clone()];
        Self { from, to, cable }
    }

    /// Has both ends send frames of 1,500 bytes.
    pub(crate) fn shorten_frames(&self) -> anyhow::Result<()> {
        let mut ends = self.cable.iter();
        ends.try_for_each(|end| shorten_frames(end, "eth0"))
    }
}

/// A client, the address that it connects to, and the backend behind it.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) from: Netns,
    pub(crate) frontend: Frontend,
    pub(crate) to: Endpoint,
}

/// Processes that end with this.
#[derive(Debug, Default)]
pub(crate) struct Daemons(Vec<Child>);

impl Daemons {
    pub(crate) fn start<const N: usize>(
        &mut self,
        netns: &Netns,
        program: &str,
        arguments: [&str; N],
    ) -> anyhow::Result<()> {
        let mut daemon = netns.command(program);
        daemon.args(arguments).stdin(Stdio::null());
        self.0
            .push(daemon.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        Ok(())
    }
}

impl Drop for Daemons {
    fn drop(&mut self) {
        for daemon in &mut self.0 {
            let _ended_already = daemon.kill().and_then(|()| daemon.wait());
        }
    }
}

/// Two namespaces on one cable, MTU 1500.
pub(crate) fn cable(lab: &Lab) -> anyhow::Result<Path> {
    let addresses = [Ipv4Addr::new(10, 78, 1, 1), Ipv4Addr::new(10, 78, 1, 2)];
    let [from, to] = joined(lab, ["cable-a", "cable-b"], addresses)?.map(|(_, place)| place);
    Ok(Path::direct(from, to))
}

/// Two containers of one host, each with a veth on its bridge, MTU 1500.
pub(crate) fn bridge(lab: &Lab) -> anyhow::Result<Path> {
    let (host, _) = lab.namespace("bridge")?;
    ip(&host, "link add br0 up type bridge forward_delay 0")?;
    let container = |number: u8| -> anyhow::Result<Endpoint> {
        let (task, netns) = lab.namespace(&format!("bridge-task-{number}"))?;
        let address = Ipv4Addr::new(10, 78, 6, number);
        let pair = format!("type veth peer name eth0 netns {task}");
        ip(
            &host,
            &format!("link add port{number} up master br0 {pair}"),
        )?;
        ip(&task, &format!("addr add {address}/24 dev eth0"))?;
        ip(&task, "link set eth0 up")?;
        Ok(Endpoint { netns, address })
    };
    Ok(Path::direct(container(1)?, container(2)?))
}

/// Two hosts on a cable, each with bridge and VXLAN device, each with a container, MTU 1450.
pub(crate) fn vxlan_on_bridge(lab: &Lab) -> anyhow::Result<Path> {
    let underlay = [Ipv4Addr::new(10, 78, 2, 1), Ipv4Addr::new(10, 78, 2, 2)];
    overlay_between(lab, joined(lab, ["vxlan-a", "vxlan-b"], underlay)?)
}

/// Gives two hosts, each with its name, such an overlay.
fn overlay_between(lab: &Lab, hosts: [(String, Endpoint); 2]) -> anyhow::Result<Path> {
    let underlay = hosts.each_ref().map(|(_, host)| host.address);
    let mut places = Vec::new();
    for (index, (host, _)) in hosts.iter().enumerate() {
        let (own, other) = (underlay[index], underlay[1 - index]);
        let address = Ipv4Addr::new(10, 78, 3, u8::try_from(index + 1)?);
        let role = ["vxlan-task-a", "vxlan-task-b"][index];
        let (task, netns) = lab.namespace(role)?;
        for words in [
            "link add br0 type bridge forward_delay 0".to_owned(),
            "link set br0 mtu 1450 up".to_owned(),
            format!("link add vx0 type vxlan id 4097 dstport 4789 local {own} remote {other}"),
            "link set vx0 mtu 1450 master br0 up".to_owned(),
            format!("link add port0 mtu 1450 type veth peer name eth0 mtu 1450 netns {task}"),
            "link set port0 master br0 up".to_owned(),
        ] {
            ip(host, &words)?;
        }
        ip(&task, &format!("addr add {address}/24 dev eth0"))?;
        ip(&task, "link set eth0 up")?;
        places.push(Endpoint { netns, address });
    }
    let [from, to] =
        <[Endpoint; 2]>::try_from(places).map_err(|_| anyhow::anyhow!("two endpoints"))?;
    let cable = hosts.map(|(_, host)| host.netns);
    Ok(Path { from, to, cable })
}

/// Another host on the lab's switch, whose address ends with `last`.
fn on_switch(lab: &Lab, last: u8) -> anyhow::Result<(String, Endpoint)> {
    let (name, netns) = lab.namespace(&format!("peer-{last}"))?;
    let [a, b, c, _] = lab.client_ip().octets();
    let address = Ipv4Addr::new(a, b, c, last);
    let pair = format!("type veth peer name eth0 netns {name}");
    execute(
        &lab.switch(),
        &format!("ip link add peer{last} up master switch {pair}"),
    )?;
    ip(&name, &format!("addr add {address}/24 dev eth0"))?;
    ip(&name, "link set eth0 up")?;
    Ok((name, Endpoint { netns, address }))
}

/// A host that translates two of its ports with nftables: one to a container of its own, one to a
/// container of another host, as Docker's routing mesh does with IPVS. Both hosts are on the switch
/// of the swarm's nodes, and have the same client.
pub(crate) fn translated(lab: &Lab) -> anyhow::Result<[Route; 2]> {
    const PORTS: [u16; 2] = [9001, 9002];
    let hosts = [on_switch(lab, 101)?, on_switch(lab, 102)?];
    let address = hosts[0].1.address;
    let inside = overlay_between(lab, hosts)?;
    let places = [inside.from, inside.to];
    let [here, elsewhere] = places.each_ref().map(|place| place.address);
    let rules = format!(
        "add table ip nat; \
         add chain ip nat in {{ type nat hook prerouting priority -100; }}; \
         add rule ip nat in tcp dport {} dnat to {here}; \
         add rule ip nat in tcp dport {} dnat to {elsewhere}",
        PORTS[0], PORTS[1]
    );
    let [host, _] = &inside.cable;
    execute(host, "ip addr add 10.78.3.254/24 dev br0")?;
    execute(host, "sysctl -qw net.ipv4.ip_forward=1")?;
    run(host.command("nft").arg(rules))?;
    for place in &places {
        execute(&place.netns, "ip route add default via 10.78.3.254")?;
    }
    let [here, elsewhere] = places;
    let route = |port, to| Route {
        from: lab.client(),
        frontend: Frontend {
            port,
            address: (address, port).into(),
        },
        to,
    };
    Ok([route(PORTS[0], here), route(PORTS[1], elsewhere)])
}

pub(crate) fn execute(netns: &Netns, words: &str) -> anyhow::Result<String> {
    let mut words = words.split(' ');
    run(netns.command(words.next().unwrap_or_default()).args(words))
}

/// Two namespaces with a cable between them.
fn joined(
    lab: &Lab,
    roles: [&str; 2],
    addresses: [Ipv4Addr; 2],
) -> anyhow::Result<[(String, Endpoint); 2]> {
    let (one, one_netns) = lab.namespace(roles[0])?;
    let (two, two_netns) = lab.namespace(roles[1])?;
    ip(
        &one,
        &format!("link add eth0 type veth peer name eth0 netns {two}"),
    )?;
    for (name, address) in [(&one, addresses[0]), (&two, addresses[1])] {
        ip(name, &format!("addr add {address}/24 dev eth0"))?;
        ip(name, "link set eth0 up")?;
    }
    Ok([
        (
            one,
            Endpoint {
                netns: one_netns,
                address: addresses[0],
            },
        ),
        (
            two,
            Endpoint {
                netns: two_netns,
                address: addresses[1],
            },
        ),
    ])
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use swarm_testkit::{
        lab::{Plan, Underlay},
        traffic::{bulk, exchange_tcp},
    };

    use super::*;

    #[test]
    fn the_peers_carry_small_and_large_packets() {
        let none = PathBuf::from("/nonexistent");
        let plan = Plan {
            hosts: 2,
            underlay: Underlay::Cable,
            agent: none.clone(),
            manager: none,
        };
        let lab = Lab::start(&plan).unwrap();
        for path in [cable(&lab), bridge(&lab), vxlan_on_bridge(&lab)].map(Result::unwrap) {
            let rounds = exchange_tcp(&path.from.netns, &path.to, 100).unwrap();
            assert_eq!(rounds.times.len(), 100);
            bulk(&path.from.netns, &path.to, 10_000_000).unwrap();
        }
    }
}
