//! A node on the host: its maps, its configuration, and the programs.

use anyhow::{Result, anyhow};
use aya::Pod;
use swarm_abi::config::Config;
use swarm_abi::conntrack::table::{Kind, WAYS, Way};
use swarm_abi::maps::{Flow, Meta};
use swarm_abi::verdict::Program;
use swarm_ebpf::{config, maps, programs};
use swarm_fake_kernel::{Frame, Outcome, run};
use swarm_fake_kernel::{kernel, machine::Machine};

use crate::maps::{Maps, put};

/// A node in this process.
#[derive(Debug)]
pub struct Node {
    machine: Machine,
    config: Config,
}

/// What the programs of a node have counted: packets per verdict of each program, and per reason of
/// a drop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counted {
    pub verdicts: Vec<u64>,
    pub drops: Vec<u64>,
    /// Flows of each kind that were evicted.
    pub evicted: Vec<u64>,
}

impl Node {
    /// A node without any entry in its maps.
    pub fn new(config: Config) -> Self {
        Self {
            machine: Machine::default(),
            config,
        }
    }

    /// What its programs know about it.
    pub const fn config(&self) -> Config {
        self.config
    }

    /// Calls a function on this node: the statics of `swarm_ebpf::maps` are its maps meanwhile.
    pub fn enter<R>(&mut self, function: impl FnOnce() -> R) -> R {
        config::set(self.config);
        self.machine.enter(function)
    }

    /// Runs a program of a traffic control hook on one packet.
    ///
    /// # Panics
    /// If the program has another kind of hook.
    pub fn run(&mut self, program: Program, frame: Frame) -> Outcome {
        let program = match program {
            Program::TaskIngress => programs::tc_task_ingress,
            Program::UnderlayIngress => programs::tc_underlay_ingress,
            Program::Connect4
            | Program::Sendmsg4
            | Program::Recvmsg4
            | Program::Getpeername4
            | Program::Connect6
            | Program::Sendmsg6
            | Program::Recvmsg6
            | Program::Getpeername6
            | Program::XdpUnderlayIngress => panic!("{program} sees no packets here"),
        };
        self.enter(|| run(program, frame))
    }

    /// Sets the node's clock, in nanoseconds since it has started.
    pub fn set_time_ns(&mut self, now_ns: u64) {
        self.enter(|| kernel::set_time_ns(now_ns));
    }

    /// Every flow in one of the maps that hold flows.
    ///
    /// # Panics
    /// If the map holds something else.
    pub fn flows(&mut self, map: &str) -> Vec<Flow> {
        let (kind, is_established) = Kind::of_name(map).expect("a part of the flow table");
        let first = kind.share(self.config.flows.sets).0 as usize * WAYS;
        let slots = first..first + self.config.flows.slots(kind);
        self.enter(|| {
            let (sets, flows) = (maps::FLOW_SETS.elements(), maps::FLOWS.elements());
            let is_listed = |slot: &usize| {
                let way = Way(sets[slot / WAYS].ways[slot % WAYS]);
                way.is_current() && way.is_established() == is_established
            };
            slots.filter(is_listed).map(|slot| flows[slot]).collect()
        })
    }

    /// What was counted until now.
    pub fn counted(&mut self) -> Counted {
        self.enter(|| Counted {
            verdicts: packets(maps::COUNTERS.elements(), |counter| counter.packets),
            drops: packets(maps::DROPS.elements(), |count| count.packets),
            evicted: packets(maps::EVICTIONS.elements(), |one| one.flows),
        })
    }
}

fn packets<T>(elements: &[T], number: impl Fn(&T) -> u64) -> Vec<u64> {
    elements.iter().map(number).collect()
}

impl Maps for Node {
    fn put<K: Pod, V: Pod>(&mut self, name: &str, key: K, value: V) -> Result<()> {
        self.enter(|| {
            let meta = maps::tables::META.get(0).copied().unwrap_or_default();
            let flips = meta.flips + 2;
            let raised = maps::tables::META.set(0, Meta { flips, ..meta }, 0);
            raised.map_err(|code| anyhow!("map meta: error {code}"))?;
            put(name, key, value)
        })
    }
}
