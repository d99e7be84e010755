//! Selects the nodes of a test, and the pairs that probe each other.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::net::IpAddr;

use swarm_model::{
    agent_call::{PROBE_PORT, ProbePartner, ProbeRequest, UntestedNode},
    exposure::{Exposure, Settings},
    id::{NodeId, Random},
    store::Store,
    types::{Cluster, Node, NodeState},
};

/// Up to so many nodes, all pairs are tested. In a larger swarm no more than these get a WireGuard
/// tunnel for the test, because each new key is written to Raft and sent to every node.
pub(super) const ALL_PAIRS_UP_TO: usize = 16;
/// In a larger swarm the nodes form a random ring, and each probes so many on either side.
const RING_REACH: usize = 2;
/// Number of nodes that a new one probes.
const JOIN_PARTNERS: usize = 3;
/// The highest number of a node. The addresses after it are gateways and broadcast addresses.
const LAST_NUMBER: u16 = 0xff00;

/// A node that takes part in a test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub node: NodeId,
    pub(super) name: String,
    /// Its data path address.
    pub(super) address: IpAddr,
    /// The address from which its agent reaches the managers.
    pub(super) session_address: Option<IpAddr>,
    pub(super) exposure: Exposure,
    pub request: ProbeRequest,
}

/// Who probes whom.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkTest {
    pub members: Vec<Member>,
    pub(super) untested: Vec<UntestedNode>,
    pub(super) data_path_port: u16,
    pub(super) tunnel_ports: Vec<u16>,
}

impl NetworkTest {
    /// Tests all paths between all nodes. `cursor` is the last number of earlier tests, and moves
    /// on.
    pub fn of_swarm(store: &Store, cursor: &mut u16, random: &mut impl Random) -> Self {
        let mut test = Self::with_candidates(store, random);
        let (count, mesh_port) = (test.members.len(), free_port(store));
        for (position, member) in test.members.iter_mut().enumerate() {
            member.request.encrypts |= position < ALL_PAIRS_UP_TO;
            member.request.mesh_port = mesh_port;
        }
        test.pair(cursor, |one, other| {
            let distance = one.abs_diff(other);
            count <= ALL_PAIRS_UP_TO || distance.min(count - distance) <= RING_REACH
        });
        test
    }

    /// Tests the overlay between a node that has just joined and a few others. A tunnel is tested
    /// only where the overlay needs it, and the mesh crosses the underlay as the overlay does.
    pub fn of_node(
        store: &Store,
        node: &NodeId,
        cursor: &mut u16,
        random: &mut impl Random,
    ) -> Self {
        let mut test = Self::with_candidates(store, random);
        test.untested.clear();
        test.members.sort_by_key(|member| member.node != *node);
        let is_member = test.members.first().is_some_and(|it| it.node == *node);
        let has_pair = is_member && test.members.len() > 1;
        let count = if has_pair { 1 + JOIN_PARTNERS } else { 0 };
        test.members.truncate(count);
        let has_public_pairs = test.has_public_pairs();
        for member in &mut test.members {
            member.request.encrypts = has_public_pairs;
        }
        test.pair(cursor, |one, other| one == 0 || other == 0);
        test
    }

    /// The nodes that can take part, in random order. Those that have tunnels encrypt.
    fn with_candidates(store: &Store, random: &mut impl Random) -> Self {
        let mut test = Self {
            data_path_port: store.cluster().map_or(0, |it| it.data_path_port),
            tunnel_ports: store.cluster().map_or_default(Cluster::tunnel_ports),
            ..Self::default()
        };
        let settings = Settings::of(store);
        let mut namesakes: BTreeMap<&str, usize> = BTreeMap::new();
        for node in store.nodes() {
            *namesakes.entry(hostname(node)).or_default() += 1;
        }
        for node in store.nodes() {
            let name = match hostname(node) {
                name if namesakes[name] == 1 => name.into(),
                name => format!("{name}.{}", node.id.short()),
            };
            match candidate(node, &name, settings.exposure(node)) {
                Ok(member) => test.members.push(member),
                Err(reason) => test.untested.push(UntestedNode { node: name, reason }),
            }
        }
        test.members.sort_by_cached_key(|_| random.below(u64::MAX));
        test
    }

    /// Whether some members have a public network between them.
    fn has_public_pairs(&self) -> bool {
        let mut members = self.members.iter();
        let public = members.find(|member| member.exposure.is_public);
        public.is_some_and(|public| {
            let mut others = self
                .members
                .iter()
                .filter(|other| other.node != public.node);
            others.any(|other| other.exposure.needs_tunnel(&public.exposure))
        })
    }

    /// Numbers the members, and makes partners of those whose positions are a pair.
    fn pair(&mut self, cursor: &mut u16, is_pair: impl Fn(usize, usize) -> bool) {
        let (mut all, has_public_pairs) = (Vec::new(), self.has_public_pairs());
        for member in &mut self.members {
            member.request.has_public_pairs = has_public_pairs;
            *cursor = *cursor % LAST_NUMBER + 1;
            member.request.number = *cursor;
            all.push(ProbePartner {
                node: member.node.clone(),
                number: *cursor,
                address: member.address,
                encrypts: member.request.encrypts,
                takes_bursts: true,
            });
        }
        for (own, member) in self.members.iter_mut().enumerate() {
            let others = all.iter().enumerate();
            let partners = others.filter(|(other, _)| *other != own && is_pair(own, *other));
            member.request.partners = partners.map(|(_, it)| it.clone()).collect();
        }
    }
}

fn hostname(node: &Node) -> &str {
    let description = node.description.as_ref();
    description.map_or_else(|| node.id.short(), |it| &it.hostname)
}

/// A node as a member, or why it cannot be one.
fn candidate(node: &Node, name: &str, exposure: Exposure) -> Result<Member, String> {
    let status = &node.status;
    let (NodeState::Ready, Some(agent), Some(address)) =
        (status.state, &node.description, status.data_path_addr)
    else {
        let is_down = status.state == NodeState::Down;
        let state = if is_down { "down" } else { "not ready" };
        return Err(format!("it is {state}"));
    };
    Ok(Member {
        node: node.id.clone(),
        name: name.into(),
        address,
        session_address: status.addr,
        exposure,
        request: ProbeRequest {
            encrypts: !agent.tunnel_keys.is_empty(),
            ..ProbeRequest::default()
        },
    })
}

/// A port that no service publishes.
fn free_port(store: &Store) -> Option<u16> {
    let endpoints = store.services().filter_map(|it| it.endpoint.as_ref());
    let ports = endpoints.flat_map(|it| &it.ports);
    let taken: BTreeSet<u16> = ports.map(|it| it.published_port).collect();
    let mut candidates = (PROBE_PORT..=u16::MAX).chain(1..PROBE_PORT);
    candidates.find(|port| !taken.contains(port))
}
