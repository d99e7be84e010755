//! Random policies for the services of [`crate::cluster`], as entries of the maps and as a plain
//! model that says which conversations may begin.

use anyhow::Result;
use fastrand::Rng;
use swarm_common::Addr;
use swarm_common::allow_list::AllowedKey;
use swarm_common::maps::{
    FIRST_PEER, PEER_ANY, PEER_NODES, PEER_OUTSIDE, RangeValue, RuleKey, RuleValue, Traffic, names,
};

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

    /// Whether a client may begin this conversation.
    pub fn allow(&self, client: Party, tuple: Tuple) -> bool {
        let admits = |policy: &Option<Vec<Rule>>, peer, addr, port| {
            let wanted = (tuple.proto, if tuple.proto == 1 { 0 } else { port });
            policy.as_ref().is_none_or(|rules| {
                rules.iter().any(|(named, ports)| {
                    ([peer, PEER_ANY].contains(named) || (*named == RANGE && addr == CLIENT))
                        && ports.is_none_or(|it| it == wanted)
                })
            })
        };
        let (peer, own) = match client {
            Party::Task(task) => (identity(SERVICE_OF[task]), Some(SERVICE_OF[task])),
            Party::Outside(_) => (PEER_OUTSIDE, None),
            Party::Own(_) | Party::Stack(_) => return true,
        };
        let is_to_node = [NODE_A, NODE_B].contains(&tuple.dst);
        let server = match (own, tuple.dst) {
            (_, CLIENT) => None,
            _ if is_to_node => (tuple.dport == PUBLISHED).then_some((1, TARGET)),
            (Some(2), _) => Some((3, tuple.dport)),
            (Some(3), _) => Some((2, tuple.dport)),
            (_, world::VIP_SELF) => Some((0, tuple.dport)),
            _ => Some((1, tuple.dport)),
        };
        let leaves = own.filter(|_| is_to_node || tuple.dst == CLIENT);
        let to = if is_to_node { PEER_NODES } else { PEER_OUTSIDE };
        leaves.is_none_or(|own| admits(&self.egress[own], to, tuple.dst, tuple.dport))
            && server.is_none_or(|(service, port)| {
                admits(&self.incoming[service], peer, tuple.src, port)
            })
    }
}
