//! Our programs in tc and in XDP beside nftables, or beside those of other objects. No program can
//! be faster than the one that only sends a frame back: that is the cost of this machine's veth
//! pair.

use std::path::Path;

use anyhow::{Context as _, Result};
use aya::programs::Xdp;
use aya_obj::programs::xdp::XdpAttachType;
use swarm_abi::maps::names;
use swarm_tests_bpf::live::{Always, always};

use super::{
    contender::{Case, Contender, Hook, Part, Traffic, establish, take_turns},
    hosts::{Driver, Mesh, Router, Rules},
};
use crate::{
    datapath::objects::Object,
    table::{Median, Peer, Row, Wanted},
};

const OTHER: &str = "other program";
const SENDING_BACK: &str = "only sending back";
const BARE: &str = Rules::Bare.name();
const VXLAN: &str = Rules::Vxlan.name();
/// The flows that are established.
const FLOWS: u32 = 100_000;
/// What a packet of a single flow may cost in the XDP program, in nanoseconds.
const TARGET_NS: f64 = 150.0;

/// Ours at one hook in one case.
struct Line {
    hook: Hook,
    case: Case,
    /// Of the rows for [`Part::Whole`] and [`Part::Program`].
    names: [&'static str; 2],
    /// Peers, and the share of their whole time that ours may take.
    targets: &'static [(&'static str, f64)],
}

macro_rules! at {
    ($hook:ident, $case:expr, $name:literal, $targets:expr) => {
        Line {
            hook: Hook::$hook,
            case: $case,
            names: [$name, concat!($name, ", in the program")],
            targets: &$targets,
        }
    };
}

const PACKETS: [Line; 6] = [
    at!(Tc, Case::Flows(1), "tc: 1 flow", [(BARE, 0.7)]),
    at!(Tc, Case::Flows(1_000), "tc: 1,000 flows", []),
    at!(
        Tc,
        Case::Flows(FLOWS),
        "tc: 100,000 flows",
        [(BARE, 1.0 / 1.5)]
    ),
    at!(
        Xdp,
        Case::Flows(1),
        "XDP: 1 flow",
        [(BARE, 0.2), (OTHER, 1.0)]
    ),
    at!(Xdp, Case::Flows(1_000), "XDP: 1,000 flows", []),
    at!(
        Xdp,
        Case::Flows(FLOWS),
        "XDP: 100,000 flows",
        [(BARE, 0.7), (OTHER, 1.0 / 1.2)]
    ),
];
const SINGLY: Line = at!(Xdp, Case::Singly, "XDP: 1 flow, one at a time", []);
const SYNS: [Line; 2] = [
    at!(Tc, Case::Syn, "tc: SYN", [(BARE, 1.0 / 1.5), (VXLAN, 0.55)]),
    at!(
        Xdp,
        Case::Syn,
        "XDP: SYN",
        [(BARE, 1.0), (VXLAN, 0.55), (OTHER, 1.0 / 0.8)]
    ),
];
const SERVICES: [Line; 2] = [
    at!(Tc, Case::Syn, "tc: SYN, 1,000 services", []),
    at!(Xdp, Case::Syn, "XDP: SYN, 1,000 services", []),
];

/// The hosts that take part in every phase.
struct Field {
    nothing: Driver,
    /// Ours first.
    meshes: Vec<Mesh>,
    drivers: Vec<Driver>,
    rounds: u32,
}

pub(crate) fn measure(other: Option<&Path>, rounds: u32) -> Result<Vec<Row>> {
    let mut field = Field::new(&[], other, rounds)?;
    field
        .drivers
        .push(Driver::new(SENDING_BACK, always(Always::SendBack)?)?);
    // The same for both phases, so that no SYN finds the flow of an earlier one.
    let mut syns = Traffic::of(Case::Syn);
    let one_rule = [Rules::Bare, Rules::Vxlan];
    let mut rows = field.syns(&mut syns, &SYNS, &one_rule)?;
    field.meshes.iter_mut().try_for_each(Mesh::publish_others)?;
    rows.extend(field.syns(&mut syns, &SERVICES, &[Rules::KubeProxy, Rules::Docker])?);
    rows.extend(field.packets(&one_rule)?);
    Ok(rows)
}

/// Our programs beside those of other objects.
pub(crate) fn compare(objects: &[Object], other: Option<&Path>, rounds: u32) -> Result<Vec<Row>> {
    let mut field = Field::new(objects, other, rounds)?;
    let mut rows = field.syns(&mut Traffic::of(Case::Syn), &SYNS, &[])?;
    rows.extend(field.packets(&[])?);
    Ok(rows)
}

impl Field {
    fn new(objects: &[Object], other: Option<&Path>, rounds: u32) -> Result<Self> {
        let mut drivers = Vec::new();
        if let Some(pin) = other {
            let program = Xdp::from_pin(pin, XdpAttachType::Interface);
            let program =
                program.with_context(|| format!("no XDP program at {}", pin.display()))?;
            drivers.push(Driver::new(OTHER, program)?);
        }
        let mut meshes = Vec::from(Mesh::pair("p", None)?);
        for (index, object) in objects.iter().enumerate() {
            meshes.extend(Mesh::pair(&format!("p{index}"), Some(object))?);
        }
        Ok(Self {
            nothing: Driver::nothing()?,
            meshes,
            drivers,
            rounds,
        })
    }

    /// The one that does nothing comes first, then ours in tc and in XDP.
    fn contenders<'a>(&'a self, routers: &'a [Router]) -> Vec<Contender<'a>> {
        let mut all = vec![self.nothing.contender()];
        all.extend(self.meshes.iter().map(Mesh::contender));
        all.extend(routers.iter().map(Router::contender));
        all.extend(self.drivers.iter().map(Driver::contender));
        all
    }

    fn syns(&mut self, syns: &mut Traffic, lines: &[Line], rules: &[Rules]) -> Result<Vec<Row>> {
        println!("new flows");
        let routers = routers(rules)?;
        let mut all = self.contenders(&routers);
        take_turns(&mut all, syns, self.rounds, |_| Ok(()))?;
        let rows = lines.iter().flat_map(|line| line.rows(&all)).collect();
        // Those of one round; the map evicts those of earlier ones.
        self.check_tracked(names::PORT_UNCONFIRMED, 15_000)?;
        Ok(rows)
    }

    fn packets(&mut self, rules: &[Rules]) -> Result<Vec<Row>> {
        println!("established flows");
        let routers = routers(rules)?;
        let mut all = self.contenders(&routers);
        establish(&all[1..], FLOWS)?;
        for case in [
            Case::Flows(1),
            Case::Singly,
            Case::Flows(1_000),
            Case::Flows(FLOWS),
        ] {
            take_turns(&mut all, &mut Traffic::of(case), self.rounds, |_| Ok(()))?;
        }
        let mut rows: Vec<_> = PACKETS.iter().flat_map(|line| line.rows(&all)).collect();
        rows.push(SINGLY.row(SINGLY.names[0], Part::Whole, &all));
        let time = all[2].cost((Case::Flows(FLOWS), Part::Whole), &all[0]);
        rows.push(Row {
            name: "XDP: 100,000 flows, as a rate",
            unit: "M/s",
            ours: time.map(|ns| 1e3 / ns),
            peers: Vec::new(),
        });
        self.check_tracked(names::PORT_FLOWS, FLOWS)?;
        Ok(rows)
    }

    fn check_tracked(&mut self, map: &str, flows: u32) -> Result<()> {
        let mut meshes = self.meshes.iter_mut();
        meshes.try_for_each(|mesh| mesh.check_tracked(map, flows).context(mesh.name))
    }
}

/// Each phase has new ones, because the kernel has one hash table for the conntrack entries of all
/// namespaces.
fn routers(rules: &[Rules]) -> Result<Vec<Router>> {
    rules.iter().copied().map(Router::new).collect()
}

impl Line {
    fn rows(&self, all: &[Contender<'_>]) -> [Row; 2] {
        let mut inside = self.row(self.names[1], Part::Program, all);
        if (self.hook, self.case) == (Hook::Xdp, Case::Flows(1)) {
            inside.peers.push(Peer {
                name: "target",
                value: Median::fixed(TARGET_NS),
                target: Some((Wanted::AtMost, 1.0)),
            });
        }
        [self.row(self.names[0], Part::Whole, all), inside]
    }

    fn row(&self, name: &'static str, part: Part, all: &[Contender<'_>]) -> Row {
        let cost = |one: &Contender<'_>| one.cost((self.case, part), &all[0]);
        let is_whole = part == Part::Whole;
        let is_peer = |one: &&Contender<'_>| match one.hook {
            Some(hook) => hook == self.hook && (is_whole || one.name != SENDING_BACK),
            None => is_whole,
        };
        let peer = |one: &Contender<'_>| {
            let target = self
                .targets
                .iter()
                .find(|(peer, _)| is_whole && *peer == one.name);
            Peer {
                name: one.name,
                value: cost(one),
                target: target.map(|(_, ratio)| (Wanted::AtMost, *ratio)),
            }
        };
        Row {
            name,
            unit: "ns",
            ours: cost(&all[if self.hook == Hook::Tc { 1 } else { 2 }]),
            peers: all[3..].iter().filter(is_peer).map(peer).collect(),
        }
    }
}
