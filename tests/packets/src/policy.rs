//! Random policies for the services of [`crate::cluster`], as entries of the maps and as labels,
//! from which `swarm_model` says which conversations may begin.

use anyhow::Result;
use fastrand::Rng;
use swarm_abi::Addr;
use swarm_abi::allow_list::AllowedKey;
use swarm_abi::maps::{
    FIRST_PEER, PEER_ANY, PEER_NODES, PEER_OUTSIDE, RangeValue, RuleKey, RuleValue, Traffic, names,
};
use swarm_model::labels::policy::check::{Client, Dialled, End, Member, Path, verdict};
use swarm_model::labels::policy::{ALLOW, EGRESS, Ports};
use swarm_model::types::{Annotations, PortConfig, Protocol};

use crate::cluster::Party;
use crate::ipv6;
use crate::maps::Maps;
use crate::received::Tuple;
use crate::world::{self, CLIENT, NODE_A, NODE_B, PUBLISHED, TARGET};

/// The service of each task. Service 1 has the VIP and the published port.
pub const SERVICE_OF: [usize; 5] = [0, 1, 1, 2, 3];
const SERVICES: usize = 4;
/// The peer that stands for the range with [`CLIENT`] alone.
const RANGE: u32 = 99;

/// Whom a rule admits, and with which protocol and port; `None` for all.
type Rule = (u32, Option<(u8, u16)>);

/// The rules of each service for both directions; `None` where it has no policy.
#[derive(Clone, Debug, Default)]
pub struct Policies {
    incoming: [Option<Vec<Rule>>; SERVICES],
    egress: [Option<Vec<Rule>>; SERVICES],
}

/// The number of a service as a peer.
pub fn identity(service: usize) -> u32 {
    FIRST_PEER + u32::try_from(service).expect("there are few")
}

impl Policies {
    /// Every service admits nothing, and may send nothing.
    pub fn closed() -> Self {
        let none = [(); SERVICES].map(|()| Some(Vec::new()));
        Self {
            incoming: none.clone(),
            egress: none,
        }
    }

    /// One service admits nothing.
    pub fn closed_for(service: usize) -> Self {
        let mut policies = Self::default();
        policies.incoming[service] = Some(Vec::new());
        policies
    }

    /// One service admits only clients from outside.
    pub fn public(service: usize) -> Self {
        let mut policies = Self::default();
        policies.incoming[service] = Some(vec![(PEER_OUTSIDE, Some((17, TARGET)))]);
        policies
    }

    /// One service may send out of its networks only UDP to this port of the outside.
    pub fn egress_only_to(service: usize, port: u16) -> Self {
        let mut policies = Self::default();
        policies.egress[service] = Some(vec![(PEER_OUTSIDE, Some((17, port)))]);
        policies
    }

    pub fn random(random: &mut Rng) -> Self {
        let ports = [
            None,
            None,
            Some((6, TARGET)),
            Some((17, TARGET)),
            Some((6, PUBLISHED)),
            Some((1, 0)),
        ];
        let mut policy = |peers: &[u32], always: Option<Rule>| {
            let count = random.usize(..6);
            let rules = (0..count).map(|_| {
                (
                    peers[random.usize(..peers.len())],
                    ports[random.usize(..ports.len())],
                )
            });
            let rules: Vec<_> = rules.chain(always).collect();
            random.bool().then_some(rules)
        };
        let sources = [
            [0, 1, 2, 3].map(identity).as_slice(),
            &[PEER_ANY, PEER_OUTSIDE, RANGE],
        ]
        .concat();
        Self {
            incoming: [0, 1, 2, 3].map(|own| policy(&sources, Some((identity(own), None)))),
            egress: [(); SERVICES]
                .map(|()| policy(&[PEER_ANY, PEER_OUTSIDE, PEER_NODES, RANGE], None)),
        }
    }

    /// The numbers of a service's policies, that for incoming traffic first; 0 for none.
    pub fn numbers(&self, service: usize) -> [u32; 2] {
        let number =
            |policy: &Option<_>, offset| policy.as_ref().map_or(0, |_| identity(service) + offset);
        [
            number(&self.incoming[service], 100),
            number(&self.egress[service], 200),
        ]
    }

    /// Writes the rules.
    pub fn fill(&self, maps: &mut impl Maps) -> Result<()> {
        for service in 0..SERVICES {
            let both = [&self.incoming[service], &self.egress[service]];
            for (rules, policy) in both.into_iter().zip(self.numbers(service)) {
                for (peer, ports) in rules.iter().flatten().copied() {
                    let (proto, port) = ports.unwrap_or_default();
                    let key = RuleKey {
                        prefix_len: ports.map_or(Traffic::PEER_BITS, |_| Traffic::BITS),
                        traffic: Traffic {
                            policy,
                            peer,
                            pad: 0,
                            proto,
                            port_be: port.to_be(),
                        },
                    };
                    maps.put(names::POLICY_RULES, key, RuleValue { rule: 2 })?;
                }
                for (addr, bits) in [(Addr::v4(CLIENT), 32), (ipv6::addr(CLIENT), 128)] {
                    let key = AllowedKey::subnet(policy, addr, bits);
                    maps.put(names::POLICY_RANGES, key, RangeValue { peer: RANGE })?;
                }
            }
        }
        Ok(())
    }

    /// A service with its rules as labels.
    fn service(&self, service: usize) -> End {
        let both = [
            (ALLOW, &self.incoming[service]),
            (EGRESS, &self.egress[service]),
        ];
        let labels = both.into_iter().filter_map(|(name, rules)| {
            let rules: Vec<String> = rules.as_ref()?.iter().map(text).collect();
            let list = if rules.is_empty() {
                "none".into()
            } else {
                rules.join(",")
            };
            Some((name.to_owned(), list))
        });
        End::Service(Member {
            service: Annotations {
                name: format!("service{}", identity(service)),
                labels: labels.collect(),
            },
            ..Member::default()
        })
    }

    /// Whether a client may begin this conversation, as `policy check` says.
    pub fn allow(&self, client: Party, tuple: Tuple) -> bool {
        let (from, own) = match client {
            Party::Task(task) => (self.service(SERVICE_OF[task]), Some(SERVICE_OF[task])),
            Party::Outside(_) => (End::Outside(Some(tuple.src.into())), None),
            Party::Own(_) | Party::Stack(_) => (End::Node(None), None),
        };
        let (address, network) = (Some(tuple.dst.into()), Annotations::default());
        let protocol = if tuple.proto == 6 {
            Protocol::Tcp
        } else {
            Protocol::Udp
        };
        let port = PortConfig {
            protocol,
            target_port: TARGET,
            published_port: PUBLISHED,
            ..PortConfig::default()
        };
        let dialled = Dialled {
            port: &port,
            address,
            client: Client::Any,
            allow_list: None,
        };
        let on_network = |service| (self.service(service), tuple.dport, Path::Network(&network));
        let (to, port, path) = match (own, tuple.dst) {
            (_, CLIENT) => (End::Outside(address), tuple.dport, Path::Outbound),
            (_, NODE_A | NODE_B) if tuple.dport == PUBLISHED && tuple.proto != 1 => {
                (self.service(1), TARGET, Path::Published(dialled))
            }
            (_, NODE_A | NODE_B) => (End::Node(address), tuple.dport, Path::Outbound),
            (Some(2), _) => on_network(3),
            (Some(3), _) => on_network(2),
            (_, world::VIP_SELF) => on_network(0),
            _ => on_network(1),
        };
        let ports = if tuple.proto == 1 {
            Ports::Icmp
        } else {
            Ports::single(protocol, port)
        };
        verdict(&from, &to, ports, path).is_open
    }
}

/// A rule as it stands in a label.
fn text((peer, ports): &Rule) -> String {
    let peer = match *peer {
        PEER_ANY => "any".into(),
        PEER_OUTSIDE => "outside".into(),
        PEER_NODES => "nodes".into(),
        RANGE => Addr::v4(CLIENT).to_string(),
        service => format!("service{service}"),
    };
    match ports {
        None => peer,
        Some((6, port)) => format!("{peer}:{port}/tcp"),
        Some((17, port)) => format!("{peer}:{port}/udp"),
        Some(_) => format!("{peer}:icmp"),
    }
}
