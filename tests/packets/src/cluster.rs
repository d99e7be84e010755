//! The cluster of [`crate::world`] in this process: two nodes, their tasks, the underlay between
//! them.
//!
//! A second network has the same addresses as the first one, on the other node each, so that a
//! packet in the wrong network arrives somewhere and is seen.

use anyhow::Result;
use swarm_abi::config::Config;
use swarm_abi::mac;
use swarm_abi::maps::INGRESS_VNI;
use swarm_abi::verdict::{Program, Verdict, counter_index};
use swarm_fake_kernel::bindings::tcx_action_base::{TCX_DROP, TCX_NEXT, TCX_REDIRECT};
pub use swarm_fake_kernel::kernel::Redirect;
use swarm_fake_kernel::{Frame, Outcome};

use crate::ipv6;
use crate::maps::Maps;
use crate::node::{Counted, Node};
use crate::packet::ethernet;
use crate::world::{self, Attachment, UNDERLAY, VNI};

/// The second network.
pub const OTHER_VNI: u32 = VNI + 1;
/// `swhost1`, behind which are the node's own processes.
pub(crate) const OWN: u32 = 44;

/// A sender and receiver of packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// By its index in [`TASKS`].
    Task(usize),
    /// The processes of a node itself, through its address on the ingress network.
    Own(usize),
    /// The stack of a node: what the programs leave to the kernel.
    Stack(usize),
    /// A host on the underlay that is not a node.
    Outside([u8; 4]),
}

/// A task, on the node with this index.
#[derive(Clone, Copy, Debug)]
pub struct Task {
    pub node: usize,
    /// Network, address, and host side of the veth. The first one has the default route.
    pub attachments: &'static [(u32, [u8; 4], u32)],
}

/// Every task. The last two are in the second network.
pub const TASKS: [Task; 5] = [
    Task {
        node: 0,
        attachments: &[(VNI, world::ONE, 41)],
    },
    Task {
        node: 0,
        attachments: &[(INGRESS_VNI, world::TWO_INGRESS, 43), (VNI, world::TWO, 42)],
    },
    Task {
        node: 1,
        attachments: &[(INGRESS_VNI, world::FAR_INGRESS, 43), (VNI, world::FAR, 42)],
    },
    Task {
        node: 0,
        attachments: &[(OTHER_VNI, world::FAR, 45)],
    },
    Task {
        node: 1,
        attachments: &[(OTHER_VNI, world::ONE, 45)],
    },
];

pub(crate) const NODES: [[u8; 4]; 2] = [world::NODE_A, world::NODE_B];
pub(crate) const OWN_ADDRESSES: [[u8; 4]; 2] = [world::HOST_A, world::HOST_B];

/// What became of a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    Arrived(Party, Vec<u8>),
    Dropped,
}

/// Two nodes and the number of packets their programs have handled.
#[derive(Debug)]
pub struct Cluster {
    pub nodes: [Node; 2],
    pub handled: u64,
    /// A node that the underlay does not reach.
    pub lost: Option<usize>,
    /// What has happened on the first node, if it is being recorded.
    pub events: Option<Vec<Event>>,
}

/// Something that happens on a node.
#[derive(Clone, Debug)]
pub enum Event {
    /// A program runs on a packet.
    Packet(Program, Frame, Outcome),
    /// A service gets other backends.
    Table(u32, Vec<u32>),
}

impl Party {
    /// The interface a packet of this party enters its node by, the party's address there, and the
    /// node; `None` for who has no such interface.
    pub fn attachment(self, dst: [u8; 4]) -> Option<(usize, [u8; 4], u32)> {
        match self {
            Self::Task(task) => {
                let Task { node, attachments } = TASKS[task];
                let is_near = |addr: &[u8; 4]| addr[..3] == dst[..3];
                let near = attachments.iter().find(|(_, addr, _)| is_near(addr));
                let (_, addr, ifindex) = near.unwrap_or(&attachments[0]);
                Some((node, *addr, *ifindex))
            }
            Self::Own(node) => Some((node, OWN_ADDRESSES[node], OWN)),
            Self::Stack(_) | Self::Outside(_) => None,
        }
    }
}

impl Cluster {
    /// Fills the maps of both nodes; `change` adjusts their configuration.
    ///
    /// # Panics
    /// If a map refuses an entry.
    pub fn new(change: impl Fn(Config) -> Config) -> Self {
        let node = |index| {
            let mut node = Node::new(change(config(index)));
            fill(index, &mut node).expect("maps take the world");
            node
        };
        Self {
            nodes: [node(0), node(1)],
            handled: 0,
            lost: None,
            events: None,
        }
    }

    /// Sends an IP packet and follows it to its end.
    ///
    /// # Panics
    /// If a program breaks a rule that holds for every packet: it moves one counter, and its result
    /// says what it has done.
    pub fn send(&mut self, from: Party, packet: &[u8]) -> Fate {
        self.send_as(from, packet, false)
    }

    /// The same for a packet of either family.
    pub fn send_as(&mut self, from: Party, packet: &[u8], is_v6: bool) -> Fate {
        let (dst, kind) = (
            ipv6::destination(packet, is_v6),
            if is_v6 { 0x86dd } else { 0x0800 },
        );
        if let Some((node, addr, ifindex)) = from.attachment(dst) {
            let frame = ethernet(mac::of(dst), mac::of(addr), kind, packet);
            return self.enter(node, Program::TaskIngress, Frame::new(frame, ifindex));
        }
        self.cross(ethernet([0; 6], [0; 6], kind, packet))
    }

    /// Lets a packet enter a node.
    ///
    /// # Panics
    /// As [`Self::send`].
    pub fn enter(&mut self, node: usize, program: Program, mut frame: Frame) -> Fate {
        if frame.ifindex == UNDERLAY
            && let Some(dst) = frame.bytes.first_chunk_mut()
        {
            *dst = Frame::RECEIVER; // as its sender has learnt by ARP
        }
        let before = self.nodes[node].counted();
        let ifindex = frame.ifindex;
        let sent = self.events.is_some().then(|| frame.clone());
        let outcome = self.nodes[node].run(program, frame);
        self.handled += 1;
        if let (0, Some(events), Some(sent)) = (node, &mut self.events, sent) {
            events.push(Event::Packet(program, sent, outcome.clone()));
        }
        check_counters(&before, &self.nodes[node].counted(), outcome.action);
        match (outcome.action, outcome.redirect) {
            (TCX_DROP, None) => Fate::Dropped,
            (TCX_NEXT, None) => Fate::Arrived(Party::Stack(node), outcome.bytes),
            (TCX_REDIRECT, Some(Redirect::Neighbour(UNDERLAY, _))) => {
                // The kernel writes the Ethernet header.
                let mut frame = outcome.bytes;
                let kind: u16 = if frame[14] >> 4 == 6 { 0x86dd } else { 0x0800 };
                frame[12..14].copy_from_slice(&kind.to_be_bytes());
                self.cross(frame)
            }
            (TCX_REDIRECT, Some(Redirect::Interface(UNDERLAY))) if ifindex == UNDERLAY => {
                self.cross(outcome.bytes)
            }
            (TCX_REDIRECT, Some(Redirect::Arrival(UNDERLAY))) => {
                let again = Frame::new(outcome.bytes, UNDERLAY);
                self.enter(node, Program::UnderlayIngress, again)
            }
            (TCX_REDIRECT, Some(Redirect::Arrival(ifindex))) => self.enter(
                node,
                Program::TaskIngress,
                Frame::new(outcome.bytes, ifindex),
            ),
            (TCX_REDIRECT, Some(Redirect::Peer(ifindex) | Redirect::Interface(ifindex))) => {
                Fate::Arrived(behind(node, ifindex), outcome.bytes)
            }
            other => panic!("{program} has returned {other:?}"),
        }
    }

    /// Carries a frame over the underlay.
    fn cross(&mut self, frame: Vec<u8>) -> Fate {
        let dst = ipv6::destination(&frame[14..], frame[12..14] == [0x86, 0xdd]);
        match NODES.iter().position(|node| *node == dst) {
            Some(node) if self.lost == Some(node) => Fate::Dropped,
            Some(node) => self.enter(node, Program::UnderlayIngress, Frame::new(frame, UNDERLAY)),
            None => Fate::Arrived(Party::Outside(dst), frame),
        }
    }

    /// Gives a service other backends, on both nodes.
    ///
    /// # Panics
    /// If a map refuses the table.
    pub fn set_backends(&mut self, service: u32, backends: &[u32]) {
        for node in &mut self.nodes {
            world::table(node, service, backends).expect("maps take the table");
        }
        if let Some(events) = &mut self.events {
            events.push(Event::Table(service, backends.to_vec()));
        }
    }

    /// Sets the clock of both nodes, in nanoseconds.
    pub fn set_time_ns(&mut self, now_ns: u64) {
        for node in &mut self.nodes {
            node.set_time_ns(now_ns);
        }
    }
}

/// The configuration of a node.
fn config(node: usize) -> Config {
    world::config(NODES[node], 0)
}

/// Fills the maps of a node.
pub fn fill(node: usize, maps: &mut impl Maps) -> Result<()> {
    let others = local(1 - node);
    let others: Vec<_> = others.iter().map(|other| (other.vni, other.addr)).collect();
    world::fill(maps, NODES[node], NODES[1 - node], &local(node), &others)
}

/// Interfaces of a node, its underlay interface included.
pub fn interfaces(node: usize) -> Vec<u32> {
    let tasks = local(node).into_iter().map(|attachment| attachment.ifindex);
    tasks.chain([UNDERLAY]).collect()
}

/// Endpoints of a node.
fn local(node: usize) -> Vec<Attachment> {
    let tasks = TASKS.iter().filter(|task| task.node == node);
    let attachments = tasks.flat_map(|task| task.attachments);
    let mut local: Vec<_> = attachments
        .map(|(vni, addr, ifindex)| Attachment {
            vni: *vni,
            addr: *addr,
            ifindex: *ifindex,
            flags: 0,
        })
        .collect();
    local.push(world::host(OWN_ADDRESSES[node], OWN));
    local
}

/// Who gets what leaves through an interface of a node.
fn behind(node: usize, ifindex: u32) -> Party {
    if ifindex == OWN {
        return Party::Own(node);
    }
    let is_behind = |task: &Task| {
        task.node == node && task.attachments.iter().any(|(_, _, own)| *own == ifindex)
    };
    let task = TASKS.iter().position(is_behind);
    Party::Task(task.unwrap_or_else(|| panic!("no task is behind interface {ifindex}")))
}

/// Every packet moves one counter, and every drop one reason as well.
fn check_counters(before: &Counted, after: &Counted, action: i32) {
    let moved = |before: &[u64], after: &[u64]| -> u64 {
        let pairs = before.iter().zip(after);
        pairs.map(|(before, after)| after - before).sum()
    };
    assert_eq!(moved(&before.verdicts, &after.verdicts), 1, "counters");
    // An announcement, a wake, and multicast that was copied, end in the program without being lost.
    let kept = [
        (Program::TaskIngress, Verdict::Announcement),
        (Program::TaskIngress, Verdict::MulticastLocal),
        (Program::TaskIngress, Verdict::Wake),
        (Program::UnderlayIngress, Verdict::Wake),
    ];
    let kept = kept.map(|(program, verdict)| {
        let index = counter_index(program, verdict) as usize;
        after.verdicts[index] - before.verdicts[index]
    });
    let dropped = u64::from(action == TCX_DROP) - kept.iter().sum::<u64>();
    assert_eq!(moved(&before.drops, &after.drops), dropped, "drops");
}
