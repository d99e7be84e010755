//! `swarm-agent datapath top`: what each service gets through this node, second by second.

use std::{
    collections::BTreeMap,
    fmt::Display,
    io::{IsTerminal as _, stdout},
};

use swarm_agent_datapath::{DataPathError, inspect::connections::State};
use swarm_api::traffic::ServiceTraffic;
use swarm_common::maps::ServiceStats;

use super::{Seen, flows, goes_on, put, signals};
use crate::{config::Options, inspect::names::ServiceOn};

/// Clears a terminal and goes to its upper left corner.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// Prints until interrupted, or so many readings.
pub(super) fn run(
    options: &Options,
    readings: Option<u32>,
    with_tasks: bool,
) -> anyhow::Result<()> {
    let ended = signals()?;
    let mut before = read(&Seen::of(options)?)?;
    for _ in 0..readings.unwrap_or(u32::MAX) {
        if !goes_on(&ended)? {
            break;
        }
        let now = read(&Seen::of(options)?)?;
        let clear = if stdout().is_terminal() { CLEAR } else { "" };
        put(format_args!("{clear}{}", table(&before, &now, with_tasks)))?;
        before = now;
    }
    Ok(())
}

/// What each backend got through this node until now. A connection counts where its client speaks to the swarm.
pub(super) fn read(seen: &Seen) -> Result<Vec<ServiceTraffic>, DataPathError> {
    let mut counted = seen.directory.counted(&seen.observer)?;
    let ports = flows::ports(seen)?;
    let mut open: BTreeMap<(ServiceOn, u32), u64> = BTreeMap::new();
    for one in seen.observer.connections()? {
        if one.state == State::Open
            && !one.is_forwarded
            && let Some(on) = seen.service(&one, &ports)
        {
            *open
                .entry((on.clone(), one.translated.addr.to_be32()))
                .or_default() += 1;
        }
    }
    for key in open.keys() {
        counted.entry(key.clone()).or_insert(ServiceStats::ZERO);
    }
    let reading = counted.into_iter().map(|(key, stats)| {
        let [task, address] = seen.directory.backend(&key.0, key.1);
        ServiceTraffic {
            open: open.get(&key).copied().unwrap_or_default(),
            service: key.0.service,
            network: key.0.network,
            task,
            address,
            new: stats.new_flows,
            packets: stats.packets,
            bytes: stats.bytes,
            refused: stats.no_backend,
            requests: stats.requests,
            handshakes: stats.handshakes,
            handshake_ns: stats.handshake_ns,
        }
    });
    Ok(reading.collect())
}

/// What was added between two readings; the busiest service first.
fn table(before: &[ServiceTraffic], now: &[ServiceTraffic], with_tasks: bool) -> String {
    let before: BTreeMap<_, _> = before.iter().map(|one| (one.key(), one)).collect();
    let added = now
        .iter()
        .map(|one| one.since(before.get(&one.key()).copied()));
    let headers = [
        "OPEN",
        "NEW/S",
        "REQUESTS/S",
        "PACKETS/S",
        "BYTES/S",
        "REFUSED/S",
    ];
    let mut text = row("SERVICE", "NETWORK", headers, "HANDSHAKE");
    for one in ServiceTraffic::table(added, with_tasks) {
        let numbers = [
            one.open,
            one.new,
            one.requests,
            one.packets,
            one.bytes,
            one.refused,
        ];
        text.push_str(&row(&one.name(), &one.network, numbers, &one.handshake()));
    }
    text
}

fn row(name: &str, network: &str, numbers: [impl Display; 6], handshake: &str) -> String {
    let numbers = numbers.map(|number| format!("{number:>10}")).join(" ");
    format!("{name:<28} {network:<12} {numbers} {handshake:>10}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_service_is_first_and_only_what_is_new_counts() {
        let one = |service: &str, open, packets, bytes| ServiceTraffic {
            service: service.to_owned(),
            network: "app".to_owned(),
            open,
            packets,
            bytes,
            ..ServiceTraffic::default()
        };
        let before = [one("db", 3, 900, 90_000)];
        let now = [one("db", 2, 901, 90_100), one("web", 1, 5, 700)];
        let text = table(&before, &now, false);
        let words: Vec<Vec<&str>> = text
            .lines()
            .map(|line| line.split_whitespace().collect())
            .collect();
        assert_eq!(
            words[1],
            ["web", "app", "1", "0", "0", "5", "700", "0", "-"]
        );
        assert_eq!(words[2], ["db", "app", "2", "0", "0", "1", "100", "0", "-"]);
    }
}
