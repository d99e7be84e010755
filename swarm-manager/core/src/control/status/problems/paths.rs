//! The problems of the network between the nodes: what their background probes have found, and the
//! last `network test`.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};

use swarm_model::{
    agent_call::{NetworkProblem, PROBE_PORT},
    exposure, feature_level,
    id::NodeId,
    network_options::is_encrypted,
    requests::{
        Problem, ProblemKind,
        port_conflicts::{name, some},
    },
    store::Store,
    time::Timestamp,
    types::{Cluster, Node},
};

use super::{GRACE, is_ready, nodes::reported, subject};
use crate::network_test::Coverage;

/// Whether a node sends probes. They go between the nodes' addresses on the ingress network.
pub(super) const fn probes(node: &Node) -> bool {
    node.attachment.is_some()
}

/// The faulty paths between ready nodes. A node that is away has a problem of its own.
pub(super) struct Paths<'a> {
    nodes: BTreeMap<&'a NodeId, &'a Node>,
    /// Whether each pair is broken, and not only lossy. Either end may have reported it.
    pairs: BTreeMap<[&'a NodeId; 2], bool>,
    /// The other pairs, between which only encrypted networks fail.
    tunnels: BTreeSet<[&'a NodeId; 2]>,
}

impl<'a> Paths<'a> {
    pub(super) fn find(all: &'a [Node]) -> Self {
        let ready = all.iter().filter(|node| is_ready(node));
        let nodes: BTreeMap<_, _> = ready.map(|node| (&node.id, node)).collect();
        let (mut pairs, mut tunnels) = (BTreeMap::new(), BTreeSet::new());
        for (id, node) in &nodes {
            let faults = reported(node).into_iter().flat_map(|it| &it.paths);
            for fault in faults.filter(|fault| !fault.is_narrow && nodes.contains_key(&fault.peer))
            {
                let pair = [(*id).min(&fault.peer), (*id).max(&fault.peer)];
                *pairs.entry(pair).or_default() |= fault.is_broken;
            }
            let silent = reported(node).into_iter().flat_map(|it| &it.silent_tunnels);
            let silent = silent.filter(|peer| nodes.contains_key(peer));
            tunnels.extend(silent.map(|peer| [(*id).min(peer), (*id).max(peer)]));
        }
        tunnels.retain(|pair| !pairs.contains_key(pair));
        Self {
            nodes,
            pairs,
            tunnels,
        }
    }

    pub(super) fn count(&self) -> usize {
        let narrow = self
            .nodes
            .values()
            .filter_map(|node| self.of_black_hole(node));
        self.pairs.len() + self.tunnels.len() + narrow.count()
    }

    /// One problem for each node that is cut off, and one for each faulty path between the others.
    pub(super) fn problems(&self, store: &Store) -> Vec<Problem> {
        let (mut all, mut cut_off) = (Vec::new(), BTreeSet::new());
        for (id, node) in &self.nodes {
            let peers = self.unreached_by(node);
            if let [first, _, ..] = peers[..] {
                let blocked = cause_of_silence(store, [node, first]);
                let summary = format!("its overlay networks do not reach {}", names(&peers));
                let found = Problem::new(ProblemKind::CutOff, subject(node), summary);
                all.push(found.because(blocked).severe());
                cut_off.insert(*id);
            }
        }
        let others = self.pairs.iter();
        let others = others.filter(|(pair, _)| !pair.iter().any(|id| cut_off.contains(id)));
        for (pair, &is_broken) in others {
            let mut ends = pair.map(|id| self.nodes[id]);
            ends.sort_by_key(|node| name(node));
            let (state, cause) = if is_broken {
                ("is broken", cause_of_silence(store, ends))
            } else {
                (
                    "loses packets",
                    "a fifth or more of the probes are lost".into(),
                )
            };
            let summary = format!("the overlay path to {} {state}", name(ends[1]));
            all.push(Problem {
                is_error: is_broken,
                ..Problem::new(ProblemKind::Path, subject(ends[0]), summary).because(cause)
            });
        }
        all.extend(self.tunnels.iter().map(|pair| self.of_tunnel(store, *pair)));
        all.extend((self.nodes.values()).filter_map(|node| self.of_cleartext(store, node)));
        all.extend(
            self.nodes
                .values()
                .filter_map(|node| self.of_black_hole(node)),
        );
        all.extend(self.nodes.values().filter_map(|node| of_rotation(node)));
        all
    }

    fn of_tunnel(&self, store: &Store, pair: [&NodeId; 2]) -> Problem {
        let mut ends = pair.map(|id| self.nodes[id]);
        ends.sort_by_key(|node| name(node));
        let summary = format!("its encrypted networks do not reach {}", name(ends[1]));
        Problem::new(ProblemKind::Path, subject(ends[0]), summary)
            .because(cause_of_no_tunnel(store, ends))
            .severe()
    }

    /// The peers of an upgraded node that it has had no tunnel to yet.
    fn of_cleartext(&self, store: &Store, node: &Node) -> Option<Problem> {
        let peers = reported(node)?.cleartext_peers.iter();
        let peers: Vec<&Node> = peers.filter_map(|id| self.nodes.get(id).copied()).collect();
        let first = peers.iter().min_by_key(|peer| !is_too_old(peer))?;

        let summary = format!(
            "its traffic with {} crosses a public network in clear text",
            names(&peers)
        );
        let problem = Problem::new(ProblemKind::Path, subject(node), summary);
        let cause = cause_of_no_tunnel(store, [node, first]);
        Some(problem.because(cause).severe())
    }

    /// The peers that a node's full-size packets do not reach. Those before 0.7.0 ignore such probes.
    fn of_black_hole(&self, node: &Node) -> Option<Problem> {
        let faults = reported(node)?.paths.iter().filter(|fault| fault.is_narrow);
        let peers = faults.filter_map(|fault| self.nodes.get(&fault.peer).copied());
        let peers: Vec<&Node> = peers.filter(|peer| !is_too_old(peer)).collect();
        if peers.is_empty() {
            return None;
        }

        let summary = format!("its full-size packets do not reach {}", names(&peers));
        let problem = Problem::new(ProblemKind::Path, subject(node), summary);
        Some(problem.because(
            "MTU black hole: short probes return, and long ones are lost without an ICMP error",
        ))
    }

    /// The ready peers that a node has lost, if it hears none at all.
    fn unreached_by(&self, node: &Node) -> Vec<&'a Node> {
        let found = reported(node).filter(|it| it.is_cut_off);
        let faults = found.into_iter().flat_map(|it| &it.paths);
        let lost = faults.filter(|fault| !fault.is_narrow);
        let peers = lost.filter_map(|fault| self.nodes.get(&fault.peer));
        peers.copied().collect()
    }
}

fn names(nodes: &[&Node]) -> String {
    let mut names: Vec<String> = nodes.iter().map(|node| name(node).into()).collect();
    names.sort();
    some(&names)
}

fn is_too_old(node: &Node) -> bool {
    (node.description.as_ref()).is_some_and(|agent| agent.feature_level < exposure::LEVEL)
}

fn is_public_pair(store: &Store, ends: [&Node; 2]) -> bool {
    let settings = exposure::Settings::of(store);
    let [one, other] = ends.map(|node| settings.exposure(node));
    one.needs_tunnel(&other)
}

fn cause_of_silence(store: &Store, ends: [&Node; 2]) -> String {
    if is_public_pair(store, ends) {
        return cause_of_no_tunnel(store, ends);
    }
    let port = store.cluster().map_or(0, |cluster| cluster.data_path_port);
    format!(
        "no probe returns: a firewall may block UDP port {port} (VXLAN), or a node's own may block UDP port {PROBE_PORT} on swhost0"
    )
}

fn cause_of_no_tunnel(store: &Store, ends: [&Node; 2]) -> String {
    let old = ends.into_iter().find(|node| is_too_old(node));
    if let Some(old) = old.filter(|_| is_public_pair(store, ends)) {
        let release = feature_level::release(exposure::LEVEL);
        return format!("{} needs version {release} to encrypt it", name(old));
    }
    let ports = exposure::name_ports(&store.cluster().map_or_default(Cluster::tunnel_ports));
    format!("WireGuard gets no reply: a firewall may block {ports} between the nodes")
}

fn of_rotation(node: &Node) -> Option<Problem> {
    let port = reported(node)?.stalled_tunnel_port?;
    let summary = "its WireGuard keys cannot be rotated, and the earlier ones stay in use";
    let cause = format!("a firewall may block UDP port {port} between the nodes");
    Some(Problem::new(ProblemKind::Path, subject(node), summary).because(cause))
}

/// The failures of the last test. Those that background probes find too are left to them after a
/// while, because they also see the end of the fault. The others stand until the next test.
pub(super) fn of_network_test(
    store: &Store,
    (at, found): &(Timestamp, Vec<NetworkProblem>),
    now: Timestamp,
) -> Vec<Problem> {
    let stands = |problem: &&NetworkProblem| match Coverage::of(&problem.cause) {
        Coverage::Probes => now.since(*at) < GRACE,
        Coverage::Encryption => store.networks().any(|it| is_encrypted(&it.spec.options)),
        Coverage::TestOnly => true,
    };
    let problem = |NetworkProblem { cause, message }: &NetworkProblem| {
        let summary = format!("the last network test has failed with {cause}");
        Problem {
            since: *at,
            ..Problem::new(ProblemKind::Path, Problem::SWARM, summary).because(message)
        }
    };
    found.iter().filter(stands).map(problem).collect()
}
