//! `swarm-agent datapath top`: each service's traffic through this node, second by second.

use std::{
    collections::BTreeMap,
    fmt::Display,
    io::{IsTerminal as _, stdout},
};

use swarm_model::agent_call::ServiceTraffic;

use super::interrupt::Interrupt;
use crate::{
    cli::{Format, output::put_rows},
    config::Options,
    inspect::Inspector,
};

/// Clears a terminal and moves the cursor to its upper left corner.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// Prints a number of readings, or until interrupted.
pub(super) fn run(
    options: &Options,
    readings: Option<u32>,
    with_tasks: bool,
    format: Format,
) -> anyhow::Result<()> {
    let interrupt = Interrupt::catch()?;
    let clear = if stdout().is_terminal() { CLEAR } else { "" };
    let mut before = Inspector::open(options)?.traffic()?;
    for _ in 0..readings.unwrap_or(u32::MAX) {
        if interrupt.within_a_second()? {
            break;
        }
        let now = Inspector::open(options)?.traffic()?;
        let rows = rates(&before, &now, with_tasks);
        put_rows(format, &rows, |rows| clear.to_owned() + &table(rows))?;
        before = now;
    }
    Ok(())
}

/// What was added between two readings; the busiest service first.
fn rates(
    before: &[ServiceTraffic],
    now: &[ServiceTraffic],
    with_tasks: bool,
) -> Vec<ServiceTraffic> {
    let before: BTreeMap<_, _> = before.iter().map(|one| (one.key(), one)).collect();
    let added = now
        .iter()
        .map(|one| one.since(before.get(&one.key()).copied()));
    ServiceTraffic::table(added, with_tasks)
}

fn table(rows: &[ServiceTraffic]) -> String {
    let headers = [
        "OPEN",
        "NEW/S",
        "REQUESTS/S",
        "PACKETS/S",
        "BYTES/S",
        "REFUSED/S",
    ];
    let mut text = row("SERVICE", "NETWORK", headers, "HANDSHAKE");
    let has_ejected = rows.iter().any(|one| one.ejected != 0);
    let end = |last: &dyn Display| {
        if has_ejected {
            format!(" {last:>10}\n")
        } else {
            "\n".to_owned()
        }
    };
    text.push_str(&end(&"EJECTED"));
    for one in rows {
        let numbers = [
            one.open,
            one.new,
            one.requests,
            one.packets,
            one.bytes,
            one.refused,
        ];
        text.push_str(&row(&one.name(), &one.network, numbers, &one.handshake()));
        text.push_str(&end(&one.ejected));
    }
    text
}

fn row(name: &str, network: &str, numbers: [impl Display; 6], handshake: &str) -> String {
    let numbers = numbers.map(|number| format!("{number:>10}")).join(" ");
    format!("{name:<28} {network:<12} {numbers} {handshake:>10}")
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
        let text = table(&rates(&before, &now, false));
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
