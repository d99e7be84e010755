//! One row of a test table: a packet, the expected result and the expected counters.

use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, CpuSet, sched_setaffinity, unshare};
use nix::unistd::Pid;
use swarm_abi::Addr;
use swarm_abi::config::Config;
use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{FlowKey, FlowValue};
use swarm_abi::verdict::{DropReason, Program, Verdict};

use crate::fixture::{Fixture, Outcome};
use crate::packet::{Ip, diff};
use crate::world::{self, Attachment, VNI};

/// A loaded node a and the program under test.
#[derive(Debug)]
pub struct Bench {
    /// Maps and programs.
    pub fixture: Fixture,
    /// The program that gets the packets.
    pub program: Program,
}

/// Stands for MAC addresses that the kernel's neighbour lookup fills in after the program: not
/// compared.
const NO_MAC_ADDRESSES: [u8; 12] = [0; 12];

/// Local endpoints of node a besides the one that sends (test runs happen on interface 1).
const LOCAL: [(u32, [u8; 4], u32); 3] = [
    (VNI, world::ONE, 1),
    (VNI, world::TWO, 42),
    (4096, world::TWO_INGRESS, 43),
];

impl Bench {
    /// Node a of the shared world, in a network namespace of the calling thread's own: programs
    /// look for sockets of the node.
    pub fn new(program: Program) -> Self {
        Self::configured(program, world::config(world::NODE_A, 0))
    }

    /// The same for tests of caches, of which each CPU has its own: pins the thread to one.
    pub fn on_one_cpu(program: Program) -> Self {
        pin_to_one_cpu();
        Self::new(program)
    }

    /// The same with another configuration.
    pub fn configured(program: Program, config: Config) -> Self {
        unshare(CloneFlags::CLONE_NEWNET).expect("a namespace");
        let mut fixture = Fixture::load(&config).expect("programs load");
        let mut local: Vec<_> = LOCAL
            .map(|(vni, addr, ifindex)| Attachment {
                vni,
                addr,
                ifindex,
                flags: 0,
            })
            .into();
        local.push(world::host(world::HOST_A, 44));
        let remote = [
            (VNI, world::FAR),
            (4096, world::FAR_INGRESS),
            (4096, world::HOST_B),
        ];
        world::fill(&mut fixture, world::NODE_A, world::NODE_B, &local, &remote)
            .expect("maps take the world");
        Self { fixture, program }
    }

    /// Makes interface 1 another endpoint of node a.
    pub fn send_as(&mut self, vni: u32, addr: [u8; 4]) {
        self.send_as_one_with(vni, addr, 0);
    }

    /// The same with flags of the interface.
    pub fn send_as_one_with(&mut self, vni: u32, addr: [u8; 4], flags: u32) {
        let attachment = Attachment {
            vni,
            addr,
            ifindex: 1,
            flags,
        };
        world::add_local(&mut self.fixture, attachment).expect("maps take the endpoint");
    }

    /// Lets the node know an established flow by one of its directions: packets with this key
    /// become `expected` in the network `vni`.
    pub fn know(&mut self, map: &str, key: FlowKey, vni: u32, expected: &Ip, node: Addr) {
        let becomes = expected.tuple();
        let half = FlowEntry {
            key,
            value: FlowValue {
                vni,
                src: becomes.src,
                dst: becomes.dst,
                sport_be: becomes.sport_be,
                dport_be: becomes.dport_be,
                node,
                ..FlowValue::default()
            },
        };
        self.fixture
            .put_direction(map, half)
            .expect("the table takes the flow");
    }

    /// Runs the program on a packet and gives the result and the counters.
    pub fn run(&mut self, packet: &[u8]) -> Outcome {
        self.fixture
            .run(self.program.text(), packet)
            .expect("test run")
    }

    /// Expects that the packet leaves with this verdict and these bytes.
    pub fn sends(&mut self, name: &str, packet: &[u8], verdict: Verdict, expected: &[u8]) {
        let mut outcome = self.run(packet);
        let counted = (outcome.action, &outcome.verdicts[..], &outcome.drops[..]);
        assert_eq!(
            counted,
            (7, &[(self.program, verdict)][..], &[][..]),
            "{name}"
        );
        if expected.starts_with(&NO_MAC_ADDRESSES) {
            outcome.packet[..NO_MAC_ADDRESSES.len()].fill(0);
        }
        assert!(
            outcome.packet == expected,
            "{name}: actual | expected\n{}",
            diff(&outcome.packet, expected)
        );
    }

    /// Expects that the packet is dropped for this reason.
    pub fn drops(&mut self, name: &str, packet: &[u8], reason: DropReason) {
        let outcome = self.run(packet);
        let counted = (outcome.action, &outcome.verdicts[..], &outcome.drops[..]);
        assert_eq!(
            counted,
            (2, &[(self.program, Verdict::Drop)][..], &[reason][..]),
            "{name}"
        );
    }

    /// Expects that the packet is left to the kernel unchanged.
    pub fn passes(&mut self, name: &str, packet: &[u8]) {
        let outcome = self.run(packet);
        let counted = (outcome.action, &outcome.verdicts[..], &outcome.drops[..]);
        assert_eq!(
            counted,
            (-1, &[(self.program, Verdict::Pass)][..], &[][..]),
            "{name}"
        );
        assert!(
            outcome.packet == packet,
            "{name}\n{}",
            diff(&outcome.packet, packet)
        );
    }
}

/// Repeats a step until it says that the clock of the programs' caches has not ticked meanwhile.
pub fn while_the_clock_stands(mut step: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(20);
    while !step() {
        assert!(Instant::now() < end, "the clock ticked in every step");
    }
}

/// Pins the calling thread, and those that it starts, so that their packets meet the same caches.
pub fn pin_to_one_cpu() {
    let mut one = CpuSet::new();
    one.set(0).expect("the first CPU");
    sched_setaffinity(Pid::from_raw(0), &one).expect("the thread can be pinned");
}
