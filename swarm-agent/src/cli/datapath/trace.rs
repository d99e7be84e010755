//! `swarm-agent datapath trace`: what each program decides about live packets.

use std::{collections::BTreeSet, net::IpAddr};

use anyhow::{Context as _, bail};
use swarm_abi::{
    Addr,
    maps::{FlowKey, Step, Traced},
    verdict::{DropReason, Program, Verdict},
};
use swarm_agent_core::datapath::Policies;
use swarm_agent_datapath::inspect::{explain::Explanations, trace::Watch};

use super::interrupt::Interrupt;
use crate::{
    cli::{PacketFilter, admin::request, output::put},
    config::Options,
    engine::admin,
    inspect::{Inspector, names::Names, protocol, sides::Side},
};

/// Prints until interrupted.
pub(super) fn run(options: &Options, filter: &PacketFilter, explain: bool) -> anyhow::Result<()> {
    let inspector = Inspector::open(options)?;
    let (bpffs, names) = (&options.bpffs, &inspector.names);
    let (sides, nodes) = (sides(names, filter)?, inspector.node_addresses()?);
    if explain {
        request(options, admin::ENABLE_LOG)?;
    }
    let interrupt = Interrupt::catch()?;
    let wanted = if explain {
        Traced::EXPLAINED
    } else {
        Traced::REPORTED
    };
    let steps = Watch::open(bpffs, kernel_filter(names, filter, &sides, wanted)?)?;
    let mut log = explain.then(|| Explanations::open(bpffs)).transpose()?;
    put("tracing packets:\n")?;
    let (mut first, policies) = (None, names.policies());
    interrupt.follow(steps, |step| {
        let reasons = log.as_mut().map_or_default(|log| log.of(&step));
        if !covers(&sides, &nodes, &step.before) && !covers(&sides, &nodes, &step.after) {
            return Ok(());
        }
        let start = *first.get_or_insert(step.time_ns);
        put(line(names, &step, step.time_ns.saturating_sub(start)))?;
        reasons.iter().try_for_each(|reason| {
            put(format_args!("{:17}{}\n", "", with_names(&policies, reason)))
        })
    })
}

/// A reason with the names of the policy, the peer and the rule in place of their numbers.
fn with_names(policies: &Policies<'_>, reason: &str) -> String {
    let mut words: Vec<String> = reason.split(' ').map(str::to_owned).collect();
    let mut policy = 0;
    for at in 1..words.len() {
        let Ok(number) = words[at].trim_end_matches(',').parse() else {
            continue;
        };
        let name = match words[at - 1].as_str() {
            "policy" => {
                policy = number;
                policies
                    .policy_name(number)
                    .map(|name| format!("of {name}"))
            }
            "peer" => Some(policies.peer_name(number)).filter(|name| !name.is_empty()),
            "rule" => policies.rule_name(policy, number).map(str::to_owned),
            _ => None,
        };
        if let Some(name) = name {
            words[at] = words[at].replace(&number.to_string(), &name);
        }
    }
    words.join(" ")
}

/// The addresses and ports on both sides.
pub(super) fn sides(names: &Names, filter: &PacketFilter) -> anyhow::Result<[Side; 2]> {
    let of = |name: &Option<String>| {
        let name = name.as_deref();
        name.map_or(Ok(Side::default()), |name| side(names, name))
    };
    Ok([of(&filter.from)?, of(&filter.to)?])
}

/// The filter for the programs. They match one address on each side; this process does the rest.
pub(super) fn kernel_filter(
    names: &Names,
    filter: &PacketFilter,
    sides: &[Side; 2],
    wanted: u32,
) -> anyhow::Result<Traced> {
    let [one, other] = sides.each_ref().map(|side| match side.addresses.first() {
        Some(only) if side.addresses.len() == 1 && side.ports.is_empty() => *only,
        Some(_) | None => Addr::NONE,
    });
    let programs = (filter.programs.iter()).fold(0, |bits, program| bits | 1 << program.index());
    let mut traced = Traced {
        wanted,
        one,
        other,
        programs,
        ..Traced::default()
    };
    if let Some(name) = &filter.network {
        let unknown =
            || format!("no network {name} is known to this node; it knows those of its tasks");
        let subnet = names.subnet(name).with_context(unknown)?;
        traced.subnet = subnet.network().into();
        traced.netmask = traced.subnet.netmask(subnet.prefix_len());
    }
    Ok(traced)
}

fn side(names: &Names, name: &str) -> anyhow::Result<Side> {
    let found = names.side(name);
    if found.is_any() {
        bail!(
            "no service, task or container {name} is known to this node; it knows those of its own overlay and bridge networks, from the agent's --state-dir"
        );
    }
    Ok(found)
}

/// Whether a packet goes from one side to the other, or back. Ports count at the addresses of
/// `nodes`.
fn covers(sides: &[Side; 2], nodes: &BTreeSet<Addr>, packet: &FlowKey) -> bool {
    let has = |side: &Side, addr: Addr, port_be: u16| {
        let is_node = nodes.contains(&addr) || IpAddr::from(addr).is_loopback();
        side.addresses.contains(&addr)
            || (is_node && side.ports.contains(&(packet.proto, u16::from_be(port_be))))
    };
    sides.iter().all(|side| {
        side.is_any()
            || has(side, packet.src, packet.sport_be)
            || has(side, packet.dst, packet.dport_be)
    })
}

fn line(names: &Names, step: &Step, since_ns: u64) -> String {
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
        format!("; went on as {}", packet(names, &step.after))
    };
    let before = packet(names, &step.before);
    let length = match step.length {
        0 => String::new(), // a socket
        bytes => format!(", {bytes} bytes"),
    };
    let millis = since_ns / 1_000_000;
    let micros = since_ns / 1000 % 1000;
    format!("{millis:>7}.{micros:03} ms {program}: {before}{length}: {verdict}{reason}{became}\n")
}

/// The 5-tuple of a packet, with names.
fn packet(names: &Names, packet: &FlowKey) -> String {
    let [from, to] = names.labels(packet);
    format!("{} {from} > {to}", protocol(packet.proto))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspect::names::PortSet;

    #[test]
    fn both_directions_between_two_sides_are_traced() {
        let addr = |last| Addr::v4([10, 0, 0, last]);
        let packet = |src, dst| FlowKey {
            src: addr(src),
            dst: addr(dst),
            ..FlowKey::default()
        };
        let side = |addresses: &[u8], ports: PortSet| Side {
            addresses: addresses.iter().copied().map(addr).collect(),
            ports,
        };
        let sides = [side(&[1], [].into()), side(&[2, 3], [(6, 81)].into())];
        let nodes = [addr(7)].into();
        let traced = |packet: FlowKey| covers(&sides, &nodes, &packet);
        assert!(traced(packet(1, 3)) && traced(packet(2, 1)));
        assert!(!traced(packet(1, 4)) && !traced(packet(2, 3)));
        assert!(covers(&Default::default(), &nodes, &packet(8, 9)));
        let tcp = |(src, sport): (u8, u16), (dst, dport): (u8, u16)| FlowKey {
            proto: 6,
            sport_be: sport.to_be(),
            dport_be: dport.to_be(),
            ..packet(src, dst)
        };
        assert!(traced(tcp((1, 999), (7, 81))) && traced(tcp((7, 81), (1, 999))));
        assert!(!traced(tcp((1, 999), (7, 82))) && !traced(tcp((1, 999), (8, 81))));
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
        let line = line(&Names::default(), &step, 1_234_567);
        let expected = format!(": {}\n", DropReason::NoRoute.text());
        assert!(
            line.contains("1.234 ms tc_task_ingress") && line.ends_with(&expected),
            "{line}"
        );
    }
}
