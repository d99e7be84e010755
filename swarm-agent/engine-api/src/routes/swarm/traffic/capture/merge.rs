//! Makes one pcapng stream of the nodes' batches, with an interface for each node, and decides which
//! nodes to call. Every gap becomes a line for the operator, and a comment in the stream.

use std::{collections::BTreeMap, mem};

use swarm_api::{
    logs::{LogSource, frame},
    swarm::extensions::volume_home::hostname,
    traffic::{capture::Losses, pcapng},
};
use swarm_model::{
    agent_call::{CallFailure, CaptureBatch},
    id::NodeId,
    time::Timestamp,
    types::{NetworkSpec, Node, NodeState},
};

pub(super) enum Event {
    Nodes(Vec<Node>),
    Batch(NodeId, CaptureBatch),
    /// The node's call has ended.
    Failed(NodeId, CallFailure),
}

#[derive(Default)]
struct Interface {
    number: u32,
    hostname: String,
    has_call: bool,
    /// The node's last reply; `None` before its first.
    outcome: Option<Result<(), CallFailure>>,
    losses: Losses,
}

#[derive(Default)]
pub(super) struct Merge {
    snap_len: u32,
    interfaces: BTreeMap<NodeId, Interface>,
    /// Whether all nodes of the first list have replied.
    is_announced: bool,
    blocks: Vec<u8>,
    lines: Vec<String>,
}

impl Merge {
    pub(super) fn new(snap_len: u32) -> Self {
        Self {
            snap_len,
            blocks: pcapng::section(),
            ..Self::default()
        }
    }

    /// Warns if a network of the service has packets that no program sees.
    pub(super) fn check_network(&mut self, network: &NetworkSpec) {
        if network.driver.bypasses_data_path() {
            let (driver, name) = (network.driver.name(), &network.annotations.name);
            self.lines.push(format!(
                "WARNING: no packets from the {driver} network {name}: \
                 run tcpdump in the container's namespace"
            ));
        }
    }

    /// Returns the nodes to call.
    pub(super) fn handle(&mut self, event: Event, now: Timestamp) -> Vec<NodeId> {
        let mut calls = Vec::new();
        match event {
            Event::Nodes(mut nodes) => {
                nodes.sort_by_cached_key(hostname);
                calls.extend(nodes.into_iter().filter_map(|node| self.add(node, now)));
            }
            Event::Batch(node, batch) => self.record(&node, batch),
            Event::Failed(node, failure) => self.fail(&node, failure, now),
        }
        if !self.is_announced && self.interfaces.values().all(|it| it.outcome.is_some()) {
            self.is_announced = true;
            let (some, all) = (self.capturing(), self.interfaces.len());
            self.lines
                .push(format!("capturing on {some} of {all} nodes"));
        }
        calls
    }

    /// Whether a node captures. Fails with the reasons if none can.
    pub(super) fn has_begun(&self) -> Result<bool, String> {
        match self.capturing() {
            0 if self.is_announced => Err(self.lines.join("\n")),
            nodes => Ok(nodes > 0),
        }
    }

    /// The next frames of the multiplexed stream. Each has whole blocks, or one line.
    pub(super) fn take_output(&mut self) -> Vec<u8> {
        let mut output = Vec::new();
        if !self.blocks.is_empty() {
            output = frame(LogSource::Stdout, &mem::take(&mut self.blocks));
        }
        for line in self.lines.drain(..) {
            output.extend(frame(LogSource::Stderr, (line + "\n").as_bytes()));
        }
        output
    }

    fn capturing(&self) -> usize {
        let all = self.interfaces.values();
        all.filter(|it| it.outcome == Some(Ok(()))).count()
    }

    /// Gives a new node its interface. Returns the node if it is to be called.
    fn add(&mut self, node: Node, now: Timestamp) -> Option<NodeId> {
        // An interface cannot be renamed, and a node that is joining has no hostname yet.
        if self.is_announced && node.description.is_none() {
            return None;
        }
        let number = u32::try_from(self.interfaces.len()).ok()?;
        let interface = self.interfaces.entry(node.id.clone()).or_insert_with(|| {
            let hostname = hostname(&node);
            self.blocks
                .extend(pcapng::interface(&hostname, self.snap_len));
            Interface {
                number,
                hostname,
                ..Interface::default()
            }
        });
        if mem::replace(&mut interface.has_call, true) {
            return None;
        }
        if node.status.state == NodeState::Down {
            self.fail(&node.id, CallFailure::NotConnected, now);
            return None;
        }
        Some(node.id)
    }

    fn record(&mut self, node: &NodeId, mut batch: CaptureBatch) {
        let Some(interface) = self.interfaces.get_mut(node) else {
            return;
        };
        let (name, number) = (&interface.hostname, interface.number);
        let before = interface.outcome.replace(Ok(()));
        if before.map_or(self.is_announced, |outcome| outcome.is_err()) {
            self.lines
                .push(format!("capturing on node {name} from now on"));
        }
        for frame in &mut batch.frames {
            // Readers give up at a longer frame, so one faulty node would spoil the stream of all.
            frame.data.truncate(self.snap_len as usize);
            self.blocks.extend(pcapng::packet(number, frame));
        }
        if let Some(warning) = interface.losses.record(&batch, number, &mut self.blocks) {
            self.lines.push(format!("WARNING: node {name}: {warning}"));
        }
    }

    fn fail(&mut self, node: &NodeId, failure: CallFailure, now: Timestamp) {
        let Some(interface) = self.interfaces.get_mut(node) else {
            return;
        };
        let warning = format!("no packets from node {}: {failure}", interface.hostname);
        interface.has_call = false;
        if interface.outcome.replace(Err(failure)) != interface.outcome {
            let (number, lost) = (interface.number, interface.losses.total());
            self.blocks
                .extend(pcapng::statistics(number, now, lost, Some(&warning)));
            self.lines.push(format!("WARNING: {warning}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::types::{NetworkDriver, NodeDescription};

    use super::*;

    fn id(name: char) -> NodeId {
        name.to_string().repeat(25).parse().unwrap()
    }

    /// A node for each letter. That of a capital is down.
    fn nodes(names: &str) -> Event {
        let node = |name: char| {
            let mut node = Node {
                id: id(name.to_ascii_lowercase()),
                description: Some(NodeDescription {
                    hostname: name.to_ascii_lowercase().into(),
                    ..NodeDescription::default()
                }),
                ..Node::default()
            };
            node.status.state = if name.is_uppercase() {
                NodeState::Down
            } else {
                NodeState::Ready
            };
            node
        };
        Event::Nodes(names.chars().map(node).collect())
    }

    #[test]
    fn each_gap_is_named_once_and_its_node_is_called_again() {
        let batch = |name, lost| {
            Event::Batch(
                id(name),
                CaptureBatch {
                    lost,
                    ..CaptureBatch::default()
                },
            )
        };
        let too_old = || Event::Failed(id('b'), CallFailure::Unsupported);
        let mut merge = Merge::new(256);
        for (event, calls, line) in [
            (
                nodes("baC"),
                "ab",
                "WARNING: no packets from node c: its agent is not",
            ),
            (
                too_old(),
                "",
                "WARNING: no packets from node b: its agent or",
            ),
            (batch('a', 0), "", "capturing on 1 of 3 nodes"),
            (nodes("abC"), "b", ""),
            (too_old(), "", ""),
            (nodes("abcd"), "bcd", ""),
            (batch('c', 0), "", "capturing on node c from now on"),
            (batch('d', 0), "", "capturing on node d from now on"),
            (batch('a', 3), "", "WARNING: node a: 3 frames lost"),
            (batch('a', 4), "", "WARNING: node a: 7 frames lost"),
            (batch('a', 0), "", ""),
        ] {
            let calls: Vec<_> = calls.chars().map(id).collect();
            assert_eq!(merge.handle(event, Timestamp(0)), calls);
            let lines = mem::take(&mut merge.lines);
            assert_eq!(lines.len(), usize::from(!line.is_empty()), "{lines:?}");
            assert!(lines.concat().starts_with(line), "{lines:?}");
        }
    }

    #[test]
    fn a_capture_fails_if_no_node_can_take_part() {
        let mut merge = Merge::new(256);
        merge.handle(nodes("aB"), Timestamp(0));
        assert_eq!(merge.has_begun(), Ok(false));
        merge.handle(Event::Failed(id('a'), CallFailure::Timeout), Timestamp(0));
        let reasons = merge.has_begun().unwrap_err();
        assert!(reasons.contains("node a: ") && reasons.contains("node b: "));
    }

    #[test]
    fn a_network_that_bypasses_the_programs_gets_a_warning() {
        let mut merge = Merge::new(256);
        for driver in NetworkDriver::BUILT_IN {
            merge.check_network(&NetworkSpec {
                driver,
                ..NetworkSpec::default()
            });
        }
        assert_eq!(merge.lines.len(), 2, "{:?}", merge.lines);
        assert!(merge.lines[1].contains("no packets from the macvlan network"));
    }
}
