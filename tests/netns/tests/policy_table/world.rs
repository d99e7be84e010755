//! Two nodes with several addresses each, and a source and a destination of every kind.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use swarm_model::{
    labels::policy::check::{End, Member, Segment},
    types::{Annotations, PortConfig, Protocol, PublishMode},
};
use swarm_testkit::{
    lab::{Lab, Plan, ipv6_of},
    netns::{Netns, run},
    tunnel, wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, api};

use super::probes::Servers;
use crate::host_rules::shell;

/// The ports of every server: behind the mesh, behind a `mode=host` port, and not published.
pub(super) const MESH: u16 = 7000;
pub(super) const HOST_MODE: u16 = 7001;
pub(super) const PRIVATE: u16 = 7002;

const VPN_CLIENT: [&str; 2] = ["10.97.0.2", "fd97::2"];
const CONTAINER: [&str; 2] = ["10.0.5.200", "fd00:5::c8"];
/// Name, number in the subnets, and labels.
const NETWORKS: [(&str, u8, &str); 2] = [("app", 5, ""), ("iso", 6, "swarm.policy.isolate=good")];

/// One of the parties. Pairs of addresses have IPv4 first.
pub(super) struct Party {
    /// What `policy check` calls it.
    pub(super) name: String,
    pub(super) netns: Netns,
    /// To a policy, in each family.
    pub(super) ends: [End; 2],
    /// The node that it is on, or behind.
    pub(super) host: Option<usize>,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) vips: Vec<IpAddr>,
}

impl Party {
    pub(super) fn member(&self) -> Option<&Member> {
        let End::Service(member) = &self.ends[0] else {
            return None;
        };
        Some(member)
    }
}

pub(super) struct World {
    pub(super) sources: Vec<Party>,
    pub(super) destinations: Vec<Party>,
    /// The addresses of each node; the first two are those from which it sends.
    pub(super) nodes: [Vec<IpAddr>; 2],
    pub(super) outside: [IpAddr; 2],
    pub(super) servers: Servers,
    pub(super) swarm: Swarm,
}

fn annotations(name: &str, labels: &str) -> Annotations {
    let pairs = labels
        .split_whitespace()
        .filter_map(|it| it.split_once('='));
    Annotations {
        name: name.into(),
        labels: pairs
            .map(|(key, value)| (key.into(), value.into()))
            .collect(),
    }
}

fn segment(name: &str) -> Segment {
    let (_, _, labels) = NETWORKS.iter().find(|it| it.0 == name).unwrap();
    Segment {
        network: annotations(name, labels),
        is_internal: false,
    }
}

/// The network with an address; `None` for the ingress network.
pub(super) fn network_of(address: IpAddr) -> Option<Segment> {
    let number = match address {
        IpAddr::V4(it) => (it.octets()[1] == 0).then_some(it.octets()[2].into()),
        IpAddr::V6(it) => (it.segments()[0] == 0xfd00).then_some(it.segments()[1]),
    };
    let found = NETWORKS.iter().find(|it| Some(u16::from(it.1)) == number);
    found.map(|it| segment(it.0))
}

fn both(address: Ipv4Addr) -> [IpAddr; 2] {
    [address.into(), ipv6_of(address).into()]
}

fn flags(name: &str, values: &str) -> String {
    let all: Vec<_> = values
        .split_whitespace()
        .map(|it| format!("--{name}={it}"))
        .collect();
    all.join(" ")
}

fn addresses_in(netns: &Netns) -> Vec<IpAddr> {
    let listed = run(netns
        .command("ip")
        .args(["-o", "address", "show", "scope", "global"]));
    let listed = listed.unwrap();
    let words = listed.split_whitespace();
    words
        .filter_map(|it| it.split_once('/')?.0.parse().ok())
        .collect()
}

impl World {
    pub(super) fn start() -> Self {
        let lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
        lab.add_ipv6().unwrap();
        let nodes = [1, 2].map(|number| both(lab.host(number).ip()).to_vec());
        let mut world = Self {
            sources: Vec::new(),
            destinations: Vec::new(),
            nodes,
            outside: both(lab.client_ip()),
            servers: Servers::default(),
            swarm: Swarm::on(lab).unwrap(),
        };
        for (name, number, labels) in NETWORKS {
            let subnets = format!("--subnet=10.0.{number}.0/24 --subnet=fd00:{number}::/64");
            let labels = flags("label", labels);
            let create =
                format!("network create -d overlay --attachable --ipv6 {subnets} {labels} {name}");
            world.swarm.run(&create).unwrap();
        }
        world.add_floating_addresses();
        world.add_services();
        world.add_other_sources();
        for netns in world.sources.iter().map(|it| &it.netns) {
            shell(netns, "sysctl -qw net.ipv4.ping_group_range='0 0'");
        }
        world.until_nodes_know_each_other();
        world
    }

    /// As keepalived adds them, while the swarm runs.
    fn add_floating_addresses(&mut self) {
        let [a, b, c, _] = self.swarm.lab.client_ip().octets();
        let [ipv4, ipv6] = both(Ipv4Addr::new(a, b, c, 100));
        let add = format!(
            "ip address add {ipv4}/32 dev eth0; ip address add {ipv6}/128 dev eth0 nodad preferred_lft 0"
        );
        shell(self.swarm.lab.host(2).netns(), &add);
        self.nodes[1].extend([ipv4, ipv6]);
    }

    fn until_nodes_know_each_other(&self) {
        for host in self.swarm.lab.hosts() {
            wait::until("every address of the nodes", CONVERGE_TIMEOUT, || {
                let maps = host.datapath(&["show"])?;
                let (_, nodes) = maps.split_once("\nnodes (").unwrap();
                let (nodes, _) = nodes.split_once("\nipsec (").unwrap();
                let has = |address: &IpAddr| nodes.contains(&format!("  {address}\n"));
                anyhow::ensure!(self.nodes.iter().flatten().all(has), "{nodes}");
                Ok(())
            })
            .unwrap();
        }
    }

    fn add_services(&mut self) {
        let [client, client6] = self.outside;
        let ranged = format!(
            "swarm.policy.allow={client}:7000-7001/tcp,[{client6}]:7000-7001/udp,10.97.0.0/24,[fd97::/64]:7000,10.0.5.192/26"
        );
        let listed = format!("swarm.traffic.allow={client},{client6}");
        let destinations = [
            ("open", "app", ""),
            (
                "picky",
                "app",
                "swarm.policy.allow=good:7000-7001,near:7002/udp,near:icmp swarm.traffic.translate=packet",
            ),
            ("public", "app", "swarm.policy.allow=outside"),
            ("closed", "app", "swarm.policy.allow=none"),
            ("ranged", "app", &ranged),
            ("listed", "app", &listed),
            ("member", "iso", ""),
        ];
        for (number, (name, networks, labels)) in (0..).zip(destinations) {
            let ports = [(MESH, PublishMode::Ingress), (HOST_MODE, PublishMode::Host)];
            let party = self.service((name, 2), networks, labels, (8000 + 10 * number, &ports));
            self.destinations.push(party);
        }
        let egress =
            format!("swarm.policy.egress=nodes:8000-8099/tcp,nodes:icmp,{client}:7000/udp");
        let on_ingress: &[_] = &[(MESH, PublishMode::Ingress)];
        let sources = [
            ("good", 1, "app iso", "", on_ingress),
            ("bad", 1, "app iso", "", on_ingress),
            ("near", 2, "app iso", "", on_ingress),
            ("tame", 1, "app", "swarm.policy.egress=outside", &[]),
            ("caged", 1, "app", &egress, &[]),
            ("jailed", 2, "app", "swarm.policy.egress=none", &[]),
        ];
        for (number, (name, host, networks, labels, ports)) in (0..).zip(sources) {
            let party = self.service((name, host), networks, labels, (9000 + 10 * number, ports));
            self.sources.push(party);
        }
        for party in self.sources.iter().chain(&self.destinations) {
            self.swarm.until_serving(&party.name, 1).unwrap();
        }
    }

    /// A service with one task, whose published ports are numbered from `first`.
    fn service(
        &mut self,
        (name, host): (&str, usize),
        networks: &str,
        labels: &str,
        (first, targets): (u16, &[(u16, PublishMode)]),
    ) -> Party {
        let (mut words, mut ports) = (
            vec![flags("network", networks), flags("label", labels)],
            Vec::new(),
        );
        for (published_port, &(target_port, publish_mode)) in (first..).zip(targets) {
            for (protocol, text) in [(Protocol::Tcp, "tcp"), (Protocol::Udp, "udp")] {
                let mode = if publish_mode == PublishMode::Host {
                    "host"
                } else {
                    "ingress"
                };
                words.push(format!("--publish=mode={mode},published={published_port},target={target_port},protocol={text}"));
                ports.push(PortConfig {
                    name: String::new(),
                    protocol,
                    target_port,
                    published_port,
                    publish_mode,
                });
            }
        }
        let task = self
            .swarm
            .start(name, host, &format!("--detach {}", words.join(" ")));
        let netns = task.unwrap().netns();
        for port in [MESH, HOST_MODE, PRIVATE] {
            self.servers.open(&netns, port);
        }
        let end = End::Service(Member {
            service: annotations(name, labels),
            networks: networks.split(' ').map(segment).collect(),
            ports,
            node_network: None,
        });
        Party {
            name: name.into(),
            addresses: addresses_in(&netns),
            vips: self.vips(name),
            netns,
            ends: [end.clone(), end],
            host: Some(host),
        }
    }

    /// Those of IPv6 have the host numbers of IPv4.
    fn vips(&self, service: &str) -> Vec<IpAddr> {
        let found = api::get(self.swarm.manager(), &format!("/services/{service}")).unwrap();
        let vips = found["Endpoint"]["VirtualIPs"].as_array().unwrap().iter();
        let vips = vips.filter_map(|it| it["Addr"].as_str()?.split_once('/')?.0.parse().ok());
        let of_both = |vip: Ipv4Addr| match vip.octets() {
            [10, 0, network, host] => {
                let ipv6 = Ipv6Addr::new(0xfd00, network.into(), 0, 0, 0, 0, 0, host.into());
                vec![vip.into(), ipv6.into()]
            }
            _ => vec![vip.into()],
        };
        vips.flat_map(of_both).collect()
    }

    fn add_other_sources(&mut self) {
        let lab = &self.swarm.lab;
        let parse = |addresses: [&str; 2]| addresses.map(|it| it.parse::<IpAddr>().unwrap());
        let party = |addresses: [IpAddr; 2], netns, end: &dyn Fn(IpAddr) -> End, host| Party {
            name: addresses[0].to_string(),
            netns,
            ends: addresses.map(end),
            host,
            addresses: addresses.to_vec(),
            vips: Vec::new(),
        };
        let (outside, node) = (|it| End::Outside(Some(it)), |it| End::Node(Some(it)));
        self.sources
            .push(party(self.outside, lab.client(), &outside, None));
        self.servers.open(&lab.client(), MESH);
        for (number, addresses) in (1..).zip(&self.nodes) {
            let (netns, own) = (lab.host(number).netns(), [addresses[0], addresses[1]]);
            self.servers.open(netns, MESH);
            self.sources
                .push(party(own, netns.clone(), &node, Some(number)));
        }
        self.sources
            .push(party(parse(VPN_CLIENT), vpn_client(lab), &outside, Some(1)));
        let start = format!(
            "run -d --name=alone --network=app --ip={} {}",
            CONTAINER[0],
            lab.web_image()
        );
        self.swarm.run(&start).unwrap();
        let pid = self
            .swarm
            .run("container inspect -f {{.State.Pid}} alone")
            .unwrap();
        let netns = Netns::of_process(pid.trim().parse().unwrap());
        let container = |it| End::Container(it, vec![segment("app")]);
        self.sources
            .push(party(parse(CONTAINER), netns, &container, Some(1)));
    }
}

/// A machine behind an interface without Ethernet, which the first node masquerades.
fn vpn_client(lab: &Lab) -> Netns {
    let (host, (_, client)) = (lab.host(1), lab.namespace("vpn").unwrap());
    tunnel::connect("tun0", host.netns(), &client).unwrap();
    let set_up = |number| {
        format!(
            "ip link set tun0 up; ip address add 10.97.0.{number}/24 dev tun0; ip address add fd97::{number}/64 dev tun0 nodad"
        )
    };
    shell(
        &client,
        &format!(
            "{}; ip route add default dev tun0; ip -6 route add default dev tun0",
            set_up(2)
        ),
    );
    shell(host.netns(), &format!(
        "{}; sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
        nft 'add table inet t; add chain inet t out {{ type nat hook postrouting priority 100; }}; add rule inet t out iifname tun0 masquerade'",
        set_up(1)
    ));
    wait::until_true(
        "the program on the VPN's interface",
        CONVERGE_TIMEOUT,
        || {
            host.datapath(&["show"])
                .is_ok_and(|it| it.contains("  fd97::1 "))
        },
    )
    .unwrap();
    client
}
