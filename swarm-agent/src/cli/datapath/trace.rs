//! `swarm-agent datapath trace`: what each program decides about live packets.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use swarm_agent_datapath::inspect::{explain::Explanations, trace::Watch};
use swarm_common::{
    Addr,
    maps::{FlowKey, Step, Traced},
    verdict::{DropReason, Program, Verdict},
};

use super::{Seen, ask, flows::protocol, follow, put, signals};
use crate::{cli::Between, config::Options, engine::admin, inspect::names::Directory};

/// One side of the traced packets: the addresses of a task or service, or a single one. Empty for all.
pub(super) type End = BTreeSet<Addr>;

/// Prints until interrupted.
pub(super) fn run(options: &Options, between: &Between, explain: bool) -> anyhow::Result<()> {
    let (bpffs, directory) = (&options.bpffs, &Seen::of(options)?.directory);
    let ends = ends(directory, between)?;
    if explain {
        ask(options, admin::ENABLE_LOG)?;
    }
    let ended = signals()?;
    let wanted = if explain {
        Traced::EXPLAINED
    } else {
        Traced::REPORTED
    };
    let steps = Watch::<Step>::open(bpffs, chosen(directory, between, wanted)?)?;
    let mut log = explain.then(|| Explanations::open(bpffs)).transpose()?;
    put("tracing packets:\n")?;
    let mut first = None;
    follow(&ended, steps, |step| {
        let reasons = log.as_mut().map(|log| log.of(&step)).unwrap_or_default();
        if !covers(&ends, &step.before) && !covers(&ends, &step.after) {
            return Ok(());
        }
        let start = *first.get_or_insert(step.time_ns);
        put(line(directory, &step, step.time_ns.saturating_sub(start)))?;
        reasons
            .iter()
            .try_for_each(|reason| put(format_args!("{:17}{reason}\n", "")))
    })
}

/// The addresses on both sides.
pub(super) fn ends(directory: &Directory, between: &Between) -> anyhow::Result<[End; 2]> {
    let of = |name: &Option<String>| {
        let name = name.as_deref();
        name.map_or(Ok(End::new()), |name| end(directory, name))
    };
    Ok([of(&between.from)?, of(&between.to)?])
}

/// The programs look for one address on each side; the rest is left to this process.
pub(super) fn chosen(
    directory: &Directory,
    between: &Between,
    wanted: u32,
) -> anyhow::Result<Traced> {
    let [one, other] = ends(directory, between)?.map(|end| match end.first() {
        Some(only) if end.len() == 1 => *only,
        Some(_) | None => Addr::NONE,
    });
    let programs = (between.programs.iter()).fold(0, |bits, program| bits | 1 << program.index());
    let mut traced = Traced {
        wanted,
        one,
        other,
        programs,
        ..Traced::default()
    };
    if let Some(name) = &between.network {
        let unknown =
            || format!("no network {name} is known to this node; it knows those of its tasks");
        let subnet = directory.subnet(name).with_context(unknown)?;
        traced.subnet_be = subnet.address.to_bits().to_be();
        traced.netmask_be = subnet.mask().to_be();
    }
    Ok(traced)
}

fn end(directory: &Directory, name: &str) -> anyhow::Result<End> {
    if let Ok(address) = name.parse::<std::net::Ipv4Addr>() {
        return Ok(End::from([Addr::from(address)]));
    }
    let found = directory.addresses(name);
    if found.is_empty() {
        bail!(
            "no service or task {name} is known to this node; it knows those of its tasks' networks"
        );
    }
    Ok(found)
}

/// Whether a packet goes from one side to the other, or back.
fn covers(ends: &[End; 2], packet: &FlowKey) -> bool {
    let touches =
        |end: &End| end.is_empty() || end.contains(&packet.src) || end.contains(&packet.dst);
    ends.iter().all(touches)
}

fn line(directory: &Directory, step: &Step, since_ns: u64) -> String {
    let program = Program::from_index(step.program).map_or("?", Program::text);
    let verdict = Verdict::from_index(step.verdict).map_or("?", Verdict::text);
    let reason = match Verdict::from_index(step.verdict) {
        Some(Verdict::Drop) => DropReason::from_index(step.reason).map(DropReason::text),
        Some(_) | None => None,
    };
    let reason = reason.map_or_else(String::new, |reason| format!(": {reason}"));
    let became = if step.after == step.before {
        String::new()
    } else {
        format!("; went on as {}", packet(directory, &step.after))
    };
    let before = packet(directory, &step.before);
    let length = match step.length {
        0 => String::new(), // a socket
        bytes => format!(", {bytes} bytes"),
    };
    let millis = since_ns / 1_000_000;
    let micros = since_ns / 1000 % 1000;
    format!("{millis:>7}.{micros:03} ms {program}: {before}{length}: {verdict}{reason}{became}\n")
}

/// The ends of a packet, with their names.
pub(super) fn packet(directory: &Directory, packet: &FlowKey) -> String {
    let end = |addr: Addr, port_be: u16| {
        let name = directory.any_name(addr);
        let name = name.map_or_else(String::new, |name| format!(" {name}"));
        format!("{addr}:{}{name}", u16::from_be(port_be))
    };
    let (from, to) = (
        end(packet.src, packet.sport_be),
        end(packet.dst, packet.dport_be),
    );
    format!("{} {from} > {to}", protocol(packet.proto))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_directions_between_two_ends_are_traced() {
        let addr = |last| Addr::v4([10, 0, 0, last]);
        let packet = |src, dst| FlowKey {
            src: addr(src),
            dst: addr(dst),
            ..FlowKey::default()
        };
        let ends = [End::from([addr(1)]), End::from([addr(2), addr(3)])];
        assert!(covers(&ends, &packet(1, 3)) && covers(&ends, &packet(2, 1)));
        assert!(!covers(&ends, &packet(1, 4)) && !covers(&ends, &packet(2, 3)));
        assert!(covers(&[End::new(), End::new()], &packet(8, 9)));
    }

    #[test]
    fn a_dropped_packet_has_its_reason() {
        let step = Step {
            program: Program::TaskIngress.index(),
            verdict: Verdict::Drop.index(),
            reason: DropReason::NoRoute.index(),
            length: 60,
            ..Step::default()
        };
        let line = line(&Directory::default(), &step, 1_234_567);
        let expected = format!(": {}\n", DropReason::NoRoute.text());
        assert!(
            line.contains("1.234 ms tc_task_ingress") && line.ends_with(&expected),
            "{line}"
        );
    }
}
