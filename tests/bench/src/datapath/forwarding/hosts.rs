//! Hosts that forward a client's packets to a published port: ours and nftables'. Each has the
//! address of node a and one interface, `under0`, through which the packets come and go.

use std::{fmt::Write as _, fs, net::Ipv4Addr, ops::Range};

use anyhow::{Result, ensure};
use aya::programs::Xdp;
use aya_obj::programs::xdp::XdpAttachType;
use swarm_abi::{
    config::Config,
    conntrack::table::FlowLayout,
    maps::{INGRESS_RETURN_VNI, PublishedKey, PublishedValue, names},
    verdict::Program,
};
use swarm_testkit::netns::{ip, run};
use swarm_tests_bpf::{
    cluster::{Cluster, mac_address},
    fixture::XDP,
    live::{Always, always},
    netns::{Netns, veth},
    world::{self, FAR_INGRESS, NODE_A, NODE_B, PUBLISHED, TARGET},
};

use super::{
    contender::{Contender, Hook, NOTHING, Wire},
    flows::{CLIENTS, Replies},
};
use crate::datapath::{objects::Object, peers::execute};

/// The ports of the other 999 services, on a host that has 1,000.
const OTHER_PORTS: Range<u16> = 20_001..21_000;
/// The backend of [`world::BACKENDS`] on node b.
const REMOTE: [u32; 1] = [4];
/// The flow table's capacity, with room for all flows that a benchmark establishes.
const CAPACITY: u32 = 131_072;
/// That of a [`Router`]'s VXLAN device.
const VNI: u32 = 42;

/// Two nodes, of which node a forwards at one hook. All backends of the published port are on node b.
pub(super) struct Mesh {
    pub(super) name: &'static str,
    hook: Hook,
    wire: Wire,
    pub(super) cluster: Cluster,
}

impl Mesh {
    /// One for tc and one for XDP, with our programs or with those of another object.
    pub(super) fn pair(label: &str, object: Option<&Object>) -> Result<[Self; 2]> {
        let one = |hook| Self::new(&format!("{label}{hook:?}"), hook, object);
        Ok([one(Hook::Tc)?, one(Hook::Xdp)?])
    }

    fn new(label: &str, hook: Hook, object: Option<&Object>) -> Result<Self> {
        // Beyond their rate limit, flows are forwarded without being tracked, which is cheaper.
        let common = Config {
            remote_flows_per_second: u32::MAX,
            flows: FlowLayout::seeded(FlowLayout::sets_for(CAPACITY), 0),
            ..Config::UNSET
        };
        let mut cluster = Cluster::configured(label, 1500, &common)?;
        if let Some(object) = object {
            object.install(&mut cluster, &common)?;
        }
        world::publish(&mut cluster.node_a, 9, &REMOTE)?;
        add_neighbours(&cluster.a)?;
        let program = match hook {
            Hook::Tc => always(Always::Pass)?,
            Hook::Xdp => {
                let info = cluster.node_a.program(XDP)?.info()?;
                Xdp::from_program_info(info, XDP.into(), XdpAttachType::Interface)?
            }
        };
        Ok(Self {
            name: object.map_or("ours", |object| object.name),
            hook,
            wire: Wire::new(&cluster.a, &cluster.bridge, program)?,
            cluster,
        })
    }

    /// Makes it 1,000 services.
    pub(super) fn publish_others(&mut self) -> Result<()> {
        for port in OTHER_PORTS {
            let key = PublishedKey {
                port_be: port.to_be(),
                proto: 6,
                pad: 0,
            };
            let value = PublishedValue {
                service: port.into(),
                backend_count: 1,
                ..PublishedValue::default()
            };
            self.cluster.node_a.put(names::PUBLISHED, key, value)?;
            world::table(&mut self.cluster.node_a, port.into(), &REMOTE)?;
        }
        Ok(())
    }

    /// Fails unless a map of conntrack has an entry for each of so many flows.
    pub(super) fn check_tracked(&mut self, map: &str, flows: u32) -> Result<()> {
        let found = self.cluster.node_a.flows(map)?.len();
        ensure!(
            found >= usize::try_from(flows)?,
            "{map} has {found} of {flows} flows"
        );
        Ok(())
    }

    pub(super) fn contender(&self) -> Contender<'_> {
        let classifier = self
            .cluster
            .node_a
            .ebpf
            .program(Program::UnderlayIngress.text());
        Contender {
            classifier: classifier.filter(|_| self.hook == Hook::Tc),
            replies: Some(Replies {
                from: (NODE_A, PUBLISHED),
                vni: Some(INGRESS_RETURN_VNI),
            }),
            ..Contender::new(self.name, Some(self.hook), &self.wire)
        }
    }
}

/// A host with nothing but a program in its driver, which sees only the clients' packets.
pub(super) struct Driver {
    name: &'static str,
    wire: Wire,
    namespaces: [Netns; 2],
}

impl Driver {
    pub(super) fn new(name: &'static str, program: Xdp) -> Result<Self> {
        let label = name.replace(|letter: char| !letter.is_alphabetic(), "");
        let (host, beyond) = (Netns::new(&label)?, Netns::new(&format!("{label}-wire"))?);
        veth(&host, "under0", &beyond, "to-a")?;
        ip(beyond.name(), "link set to-a up")?;
        let (address, mac) = (Ipv4Addr::from(NODE_A), mac_address(NODE_A));
        ip(host.name(), &format!("address add {address}/24 dev under0"))?;
        ip(host.name(), &format!("link set under0 address {mac} up"))?;
        add_neighbours(&host)?;
        Ok(Self {
            name,
            wire: Wire::new(&host, &beyond, program)?,
            namespaces: [host, beyond],
        })
    }

    /// The one that drops every frame.
    pub(super) fn nothing() -> Result<Self> {
        Self::new(NOTHING, always(Always::Drop)?)
    }

    pub(super) fn contender(&self) -> Contender<'_> {
        Contender::new(self.name, Some(Hook::Xdp), &self.wire)
    }
}

/// Nothing answers ARP during the benchmark.
fn add_neighbours(host: &Netns) -> Result<()> {
    let clients = CLIENTS.map(|last| [192, 0, 2, last]);
    let mut commands = String::new();
    for address in clients.chain([NODE_B]) {
        let (neighbour, mac) = (Ipv4Addr::from(address), mac_address(address));
        writeln!(
            commands,
            "neighbour replace {neighbour} lladdr {mac} dev under0"
        )?;
    }
    run_script(host, ["ip", "-batch"], &commands)
}

/// Runs a tool whose last argument is a file with this text.
fn run_script(host: &Netns, [tool, flag]: [&str; 2], text: &str) -> Result<()> {
    let file = std::env::temp_dir().join(host.name());
    fs::write(&file, text)?;
    let outcome = run(host.command(tool).arg(flag).arg(&file));
    fs::remove_file(file)?;
    outcome.map(drop)
}

/// How a [`Router`] translates the published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rules {
    /// One rule, to another machine's own address. That is less work than ours, which encapsulates.
    Bare,
    /// One rule, to a container behind the kernel's VXLAN device, as in the next two.
    Vxlan,
    /// 1,000 services in a verdict map with a chain for each service and each endpoint, as
    /// kube-proxy's nftables mode writes them.
    KubeProxy,
    /// 1,000 services in a list, as Docker writes them. The measured one is in the middle.
    Docker,
}

impl Rules {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Bare => "bare DNAT",
            Self::Vxlan => "DNAT, VXLAN",
            Self::KubeProxy => "kube-proxy's map",
            Self::Docker => "Docker's list",
        }
    }

    const fn replies(self) -> Replies {
        match self {
            Self::Bare => Replies::BARE,
            Self::Vxlan | Self::KubeProxy | Self::Docker => Replies {
                from: (FAR_INGRESS, TARGET),
                vni: Some(VNI),
            },
        }
    }

    fn text(self) -> Result<String> {
        let server = Ipv4Addr::from(self.replies().from.0);
        let dnat = format!("dnat to {server}:{TARGET}");
        let mut ports: Vec<u16> = OTHER_PORTS.collect();
        ports.insert(ports.len() / 2, PUBLISHED);
        let mut text = "table ip nat {\n".to_owned();
        let first = match self {
            Self::Bare | Self::Vxlan => format!("tcp dport {PUBLISHED} {dnat}"),
            Self::KubeProxy => {
                let mut elements = Vec::new();
                for port in ports {
                    let hairpin = format!("ip saddr {server} meta mark set 0x4000");
                    writeln!(
                        text,
                        "chain e{port} {{ {hairpin}; meta l4proto tcp {dnat}; }}"
                    )?;
                    let choice = format!("numgen random mod 1 vmap {{ 0 : goto e{port} }}");
                    writeln!(text, "chain s{port} {{ {choice}; }}")?;
                    elements.push(format!("tcp . {port} : goto s{port}"));
                }
                let (kind, elements) = ("inet_proto . inet_service : verdict", elements.join(", "));
                writeln!(
                    text,
                    "map ports {{ type {kind}; elements = {{ {elements} }}; }}"
                )?;
                "fib daddr type local meta l4proto . th dport vmap @ports".to_owned()
            }
            Self::Docker => {
                let rule = |port| format!("tcp dport {port} counter {dnat}");
                let rules: Vec<_> = ports.into_iter().map(rule).collect();
                writeln!(text, "chain ports {{ {}; }}", rules.join("; "))?;
                "fib daddr type local counter jump ports".to_owned()
            }
        };
        writeln!(
            text,
            "chain in {{ type nat hook prerouting priority -100; {first}; }}"
        )?;
        // The host would reset a segment without a conntrack entry, and that would count as forwarded.
        let drop = "type filter hook input priority 0; meta l4proto tcp drop";
        writeln!(text, "chain untranslated {{ {drop}; }}\n}}")?;
        Ok(text)
    }
}

/// A host that has nftables translate the same port.
pub(super) struct Router {
    rules: Rules,
    driver: Driver,
}

impl Router {
    pub(super) fn new(rules: Rules) -> Result<Self> {
        let driver = Driver::new(rules.name(), always(Always::Pass)?)?;
        let [host, _] = &driver.namespaces;
        if rules != Rules::Bare {
            let [other, server] = [NODE_B, FAR_INGRESS].map(Ipv4Addr::from);
            let [mac, server_mac] = [NODE_A, FAR_INGRESS].map(mac_address);
            let tunnel = format!("id {VNI} remote {other} dstport 4789 nolearning noudpcsum");
            for words in [
                format!("link add vx0 address {mac} up type vxlan {tunnel}"),
                "address add 10.0.0.2/24 dev vx0".to_owned(),
                format!("neighbour replace {server} lladdr {server_mac} dev vx0"),
            ] {
                ip(host.name(), &words)?;
            }
        }
        run_script(host, ["nft", "-f"], &rules.text()?)?;
        for setting in [
            "ipv4.ip_forward=1",
            "ipv4.conf.all.send_redirects=0",
            "ipv4.conf.under0.send_redirects=0",
            // A real NIC would have checked them.
            "netfilter.nf_conntrack_checksum=0",
            // Only a flow with a whole handshake is forwarded.
            "netfilter.nf_conntrack_tcp_loose=0",
        ] {
            execute(host, &format!("sysctl -qw net.{setting}"))?;
        }
        Ok(Self { rules, driver })
    }

    pub(super) fn contender(&self) -> Contender<'_> {
        Contender {
            hook: None,
            replies: Some(self.rules.replies()),
            ..self.driver.contender()
        }
    }
}
